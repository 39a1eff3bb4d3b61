"""Plans and checks the move of K3s, k0s or MicroK8s to kvshim. It edits none of their files.

`k3s`, `k0s` and `microk8s` each know one distribution; `plan` and `check` are the same for all.
Everything here blocks, and no node imports it.
"""
