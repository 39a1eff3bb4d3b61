---
- name: Check for hosts that have been members before
  ansible.builtin.find:
    paths: /etc/default
    patterns: kvshim
    contains: ETCD_INITIAL_CLUSTER_STATE=["']?existing
  delegate_to: "{{ item }}"
  loop: "{{ groups.kvshim }}"
  register: kvshim_former

- name: Fail if a cluster has run here, and its data is missing
  ansible.builtin.fail:
    msg: >-
      No host has data in {{ kvshim_data_dir }}, but a cluster has run on {{ hosts | join(', ') }}. Mount the disks or
      restore a backup, and run the playbook again. To begin an empty cluster instead, first remove
      ETCD_INITIAL_CLUSTER_STATE from /etc/default/kvshim on those hosts.
  vars:
    hosts: "{{ kvshim_former.results | selectattr('matched') | map(attribute='item') }}"
  when: hosts | length > 0

- name: Give the new cluster client TLS, unless the settings decide that
  ansible.builtin.set_fact:
    kvshim_has_client_tls: "{{ 'KVSHIM_CLIENT_TLS' not in kvshim_settings and 'ETCD_CERT_FILE' not in kvshim_settings }}"

# With the state `new`, a node would not look for the backups of an earlier cluster.
- name: Write the settings for the first start
  ansible.builtin.include_tasks: settings.yml
  vars:
    kvshim_cluster_state: ""

- name: Start the first member
  ansible.builtin.systemd_service:
    name: kvshim
    state: started
    daemon_reload: true

- name: Fail with the ways on if it waits beside such backups
  ansible.builtin.command:
    argv: [kvshim, status]
  changed_when: false
