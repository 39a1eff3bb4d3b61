#!/bin/sh
# Does what K3s's installer needs the internet for, and then runs that. Until now, the machine has
# no trace of K3s outside /opt.
set -e
home=/opt/k3s agent=/var/lib/rancher/k3s/agent
version=$($home/k3s --version | sed -n 's/^k3s version \([^ ]*\).*/\1/p')
if [ "${INSTALL_K3S_VERSION:-$version}" != "$version" ]; then
    echo "[ERROR]  cannot download $INSTALL_K3S_VERSION: only $version is here" >&2
    exit 1
fi
put() { sudo install -D -m 644 "$home/$1" "$2/$1"; }

sudo ln -f $home/k3s /usr/local/bin/k3s
put pause.tar $agent/images
put shared-kernel.toml $agent/etc/containerd/config-v3.toml.d
put 00-kubelet.yaml /etc/rancher/k3s/config.yaml.d
[ -n "$K3S_URL" ] || put 00-server.yaml /etc/rancher/k3s/config.yaml.d
INSTALL_K3S_SKIP_DOWNLOAD=true exec sh $home/own-install.sh "$@"
