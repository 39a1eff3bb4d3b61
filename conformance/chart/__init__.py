"""The Helm chart without a kubelet: upgrades on a real API server, and recipes on a process."""
