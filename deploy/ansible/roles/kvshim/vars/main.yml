---
kvshim_data_dir: /var/lib/kvshim

kvshim_own_settings:
  ETCD_NAME: "{{ inventory_hostname }}"
  # Prevents a member whose disk is not mounted from starting a new cluster.
  ETCD_INITIAL_CLUSTER_STATE: "{{ kvshim_cluster_state | default('existing') }}"
  ETCD_LISTEN_CLIENT_URLS: >-
    {{ [kvshim_client_url, kvshim_client_url | regex_replace('//.*:', '//127.0.0.1:')] | unique | join(',') }}
  ETCD_ADVERTISE_CLIENT_URLS: "{{ kvshim_client_url }}"
  KVSHIM_CLIENT_TLS: "{{ 'true' if kvshim_client_url is match('https:') and 'ETCD_CERT_FILE' not in kvshim_settings else '' }}"
  KVSHIM_BACKUP_TO: "{{ kvshim_backup_to }}"
  KVSHIM_BACKUP_KEY_FILE: "{{ kvshim_backup_key_file }}"

# kvshim_0.9.0_amd64.deb is version 0.9.0.
kvshim_wanted: "installed {{ (kvshim_package | basename).split('_')[1] }}"

kvshim_is_outdated: >-
  {{ kvshim_data.matched > 0 and (kvshim_written is changed or kvshim_installed.stdout != kvshim_wanted) }}

# Members are named after their inventory hosts.
kvshim_voter: >-
  {{ (kvshim_status.stdout | from_json).members | selectattr('role', 'equalto', 'voter')
  | selectattr('reached') | map(attribute='name') | select('in', groups.kvshim) | first }}

# One of three voters may be down. A sole voter cannot avoid a brief outage. Do not wait if an alarm is blocking
# writes (exit code 3): the restart with new settings may be what clears it.
kvshim_bears_restart: >-
  {{ (kvshim_status.rc == 0 or (kvshim_status.rc == 3 and (kvshim_status.stdout | from_json).alarms))
  and (kvshim_status.stdout | from_json).can_read
  and (kvshim_quorum.failures_tolerated > 0 or kvshim_quorum.voters == 1) }}
kvshim_quorum: "{{ (kvshim_status.stdout | from_json).quorum }}"

# With the default kvshim_client_url and TLS, a member's host is its only client.
kvshim_is_own_client: >-
  {{ 'kvshim_client_url' not in hostvars[inventory_hostname] and kvshim_client_url == 'https://127.0.0.1:2379' }}

kvshim_endpoints: >-
  {{ [kvshim_client_url] if kvshim_is_own_client else groups.kvshim | map('extract', hostvars, 'kvshim_client_url') }}
