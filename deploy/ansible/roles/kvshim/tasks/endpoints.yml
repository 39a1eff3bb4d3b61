---
- name: Check that the members serve remote clients
  ansible.builtin.assert:
    that: groups.kvshim | map('extract', hostvars) | selectattr('kvshim_client_url', 'undefined') | length == 0
    fail_msg: Set kvshim_client_url for the group kvshim in the inventory. Without it, members serve only local clients.
    quiet: true
  when: not kvshim_is_own_client

- name: Create the client folder
  ansible.builtin.file:
    path: "{{ kvshim_client_folder }}"
    state: directory
    mode: "0755"

- name: Write the endpoints
  ansible.builtin.template:
    src: kubeadm.yaml.j2
    dest: "{{ kvshim_client_folder }}/kubeadm.yaml"
    mode: "0644"

- name: Check for an existing client certificate
  ansible.builtin.stat:
    path: "{{ kvshim_client_folder }}/client.crt"
  register: kvshim_client_certificate

- name: Fetch a certificate
  ansible.builtin.include_tasks: certificate.yml
  when: kvshim_endpoints[0] is match('https:') and not kvshim_client_certificate.stat.exists and not ansible_check_mode
