---
# A member that has run keeps what it has, and a new one takes what its cluster has.
- name: Check whether the cluster has client TLS
  ansible.builtin.find:
    paths: /etc/default
    patterns: kvshim
    contains: KVSHIM_CLIENT_TLS=["']?true
  delegate_to: "{{ inventory_hostname if kvshim_data.files | selectattr('path', 'search', 'raft.db$') else kvshim_contact }}"
  register: kvshim_tls_settings
  when: kvshim_has_client_tls is undefined

- name: Choose the default of kvshim_client_url
  ansible.builtin.set_fact:
    kvshim_has_client_tls: "{{ kvshim_tls_settings.matched > 0 and 'KVSHIM_CLIENT_TLS' not in kvshim_settings }}"
  when: kvshim_has_client_tls is undefined

- name: Create the unit's drop-in directory
  ansible.builtin.file:
    path: /etc/systemd/system/kvshim.service.d
    state: directory
    mode: "0755"

- name: Write the settings
  ansible.builtin.template:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    mode: "{{ item.mode }}"
  loop:
    - {src: default.j2, dest: /etc/default/kvshim, mode: "0600"}
    - {src: service.j2, dest: /etc/systemd/system/kvshim.service.d/ansible.conf, mode: "0644"}
  register: kvshim_written
