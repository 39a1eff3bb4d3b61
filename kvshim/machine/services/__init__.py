"""Installs, stops and starts the systemd services of kvshim and Kubernetes. Runs as root."""
