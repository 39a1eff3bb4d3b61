---
- name: Wait until this member can be restarted safely
  ansible.builtin.include_tasks: check.yml
  vars:
    kvshim_codes: [1] # This member is down anyway.

- name: Write the settings
  ansible.builtin.include_tasks: settings.yml

- name: Install the package, which restarts a running member
  ansible.builtin.include_tasks: install.yml
  when: kvshim_installed.stdout != kvshim_wanted

- name: Restart the service
  ansible.builtin.systemd_service:
    name: kvshim
    enabled: true
    state: "{{ 'started' if kvshim_upgraded is defined and kvshim_upgraded is changed else 'restarted' }}"
    daemon_reload: true
  timeout: 300

- name: Wait until the cluster is healthy again
  ansible.builtin.include_tasks: check.yml
  vars:
    kvshim_codes: []

- name: Give this host the endpoint and a client certificate
  ansible.builtin.include_tasks: endpoints.yml
  vars:
    kvshim_contact: "{{ inventory_hostname }}"
  when: kvshim_is_own_client
