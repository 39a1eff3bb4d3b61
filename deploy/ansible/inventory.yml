---
# Three members, and two machines whose API servers use them. All variables: roles/kvshim/defaults/main.yml.
kvshim:
  hosts:
    node-1: {ansible_host: 10.0.0.1}
    node-2: {ansible_host: 10.0.0.2}
    node-3: {ansible_host: 10.0.0.3}
  vars:
    kvshim_package: ../../build/release/kvshim_0.9.0_amd64.deb
    # For clients on other machines. Without this, each member serves only its own host.
    kvshim_client_url: "https://{{ ansible_host }}:2379"

kvshim_clients:
  hosts:
    api-1: {ansible_host: 10.0.0.11}
    api-2: {ansible_host: 10.0.0.12}

# Filled in by the playbook: members that are waiting to be restarted.
kvshim_outdated: {}
