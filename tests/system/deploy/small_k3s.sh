#!/bin/bash
# Stands in for K3s where a test needs its unit, but no API server. Like K3s, it is ready once it
# can read its store, and exits when it no longer can.
settings=/etc/rancher/k3s/config.yaml.d/zz-kvshim.yaml
files=/etc/rancher/k3s/kvshim

store() {
    [ ! -e $settings ] || etcdctl --endpoints https://127.0.0.1:2379 --cacert $files/ca.crt \
        --cert $files/client.crt --key $files/client.key "$@" > /dev/null
}

case "$1 $2" in
server*)
    install -D /dev/null /var/lib/rancher/k3s/server/cred/admin.kubeconfig
    cause="cannot reach the datastore"
    while [ ! -e /run/k3s-fails ] && store get /registry/health; do
        [ -n "$is_ready" ] || systemd-notify --ready
        is_ready=yes
        sleep 1
    done
    echo 'level=info msg="Starting k3s"'
    echo "level=fatal msg=\"$(cat /run/k3s-fails 2> /dev/null || echo "$cause")\""
    exit 1
    ;;
"kubectl get") /usr/bin/systemctl is-active --quiet k3s ;;
"kubectl create") store put "/registry/configmaps/kube-system/$4" '' ;;
"kubectl delete") store del "/registry/configmaps/kube-system/$4" ;;
esac
