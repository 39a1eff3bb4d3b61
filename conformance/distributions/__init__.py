"""The printed migration steps, on made-up machines of K3s, k0s and MicroK8s."""
