"""Plans, runs and checks the move of K3s, k0s or MicroK8s to kvshim.

The modules are the same for all distributions. Only `move` changes a distribution's files.
"""
