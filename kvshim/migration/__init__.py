"""Plans, runs and checks the move of K3s, k0s or MicroK8s to kvshim.

`k3s`, `k0s` and `microk8s` each know one distribution; the other modules are the same for all. Only
`move` changes a distribution's files. Everything here blocks, and no node imports it.
"""
