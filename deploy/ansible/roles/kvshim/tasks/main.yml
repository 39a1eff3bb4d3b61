---
- name: Check that kvshim_package is set
  ansible.builtin.assert:
    that: kvshim_package is search('kvshim_[^_]+_[^_]+\.deb$')
    fail_msg: Set kvshim_package to the path of kvshim_VERSION_ARCHITECTURE.deb, which `make deb` leaves in build/release.
    quiet: true

- name: Read the installed version
  ansible.builtin.command:
    argv: [dpkg-query, --show, "--showformat=${db:Status-Status} ${Version}", kvshim]
  register: kvshim_installed
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install the package
  ansible.builtin.include_tasks: install.yml
  when: not kvshim_installed.stdout.startswith('installed')

- name: Check for existing member data
  ansible.builtin.find:
    paths: "{{ kvshim_data_dir }}"
    patterns: [raft.db, joined.json]
  register: kvshim_data

- name: Create a new member
  ansible.builtin.include_tasks: member.yml
  when: kvshim_data.matched == 0 and not ansible_check_mode

- name: Check an existing member for changed settings
  ansible.builtin.include_tasks:
    file: settings.yml
    apply:
      check_mode: true
  when: kvshim_data.matched > 0

- name: Defer new settings and versions to the rolling restart
  ansible.builtin.group_by:
    key: kvshim_outdated
  when: kvshim_is_outdated

- name: Start and enable the service
  ansible.builtin.systemd_service:
    name: kvshim
    enabled: true
    state: started
    daemon_reload: true
  timeout: 300
  when: not kvshim_is_outdated and (kvshim_data.matched > 0 or not ansible_check_mode)

- name: Give this host the endpoint and a client certificate
  ansible.builtin.include_tasks: endpoints.yml
  vars:
    kvshim_contact: "{{ inventory_hostname }}"
  when: kvshim_is_own_client and not kvshim_is_outdated
