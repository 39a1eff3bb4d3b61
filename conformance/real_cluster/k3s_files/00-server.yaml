# No image can be pulled, and the kernel is the host's. Pods use the node's own network settings.
disable: [coredns, servicelb, traefik, local-storage, metrics-server, gateway-api-crd]
flannel-backend: none
disable-kube-proxy: true
disable-network-policy: true
