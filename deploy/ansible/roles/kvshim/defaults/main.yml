---
# The Debian package on the machine that runs Ansible, built for the hosts' architecture.
kvshim_package: ""

# The URL at which clients reach a member. Use an IP address, not a host name. With https://, clients need a
# certificate that the cluster issues itself. By default, a member serves only its own host, which gets such a
# certificate. A cluster that already runs without TLS keeps http://.
kvshim_client_url: "{{ 'https' if kvshim_has_client_tls | default(false) else 'http' }}://127.0.0.1:2379"

# The address for peer traffic, on port 2380. By default, the address of the default route.
kvshim_peer_address: ""

# The backup destination: an existing folder, or s3://BUCKET/PATH. Set the key file to encrypt the backups.
# A new cluster refuses a bucket without one, unless kvshim_settings has KVSHIM_BACKUP_UNENCRYPTED: true.
kvshim_backup_to: ""
kvshim_backup_key_file: ""

# Any other flags, as variables: --quota-backend-bytes is ETCD_QUOTA_BACKEND_BYTES. Do not put secrets here.
kvshim_settings: {}

# Lines for the unit's [Service] section, such as EnvironmentFile=/etc/kvshim/backup.env for the credentials of an
# object store.
kvshim_service_lines: []

# The member that a new member contacts to join the cluster. Any running member will do.
kvshim_contact: "{{ groups.kvshim | reject('equalto', inventory_hostname) | first | default(inventory_hostname) }}"

# The folder for kubeadm.yaml, with the endpoints, and for ca.crt, client.crt and client.key. It is on the hosts of the
# group kvshim_clients, or on the members if kvshim_client_url is not set.
kvshim_client_folder: /etc/kubernetes/pki/kvshim
