# Makes a machine of the new mount, network and host name namespaces that run this script.
# It gets its own /etc, /var, /root and /run, so nothing that it writes there reaches the host.
set -eu
number=$1 shared=$2 repository=$3 environment=$4 python=$5

mount -t tmpfs -o mode=755 none /run
mkdir -p /run/systemd/system /run/units /run/lab/{bin,shared,repository,environment}
mount --bind "$shared" /run/lab/shared
mount --rbind "$repository" /run/lab/repository
mount --rbind "$environment" /run/lab/environment
for name in etc var root; do
    mkdir -p /run/lab/$name/{upper,work}
    chmod --reference=/$name /run/lab/$name/upper
    mount -t overlay -o lowerdir=/$name,upperdir=/run/lab/$name/upper,workdir=/run/lab/$name/work none /$name
done
for path in /var/{lib,snap,backups} /etc/{default,systemd/system,rancher,k0s,kubernetes}; do
    mkdir -p $path
    mount -t tmpfs -o mode=755 none $path
done
mkdir -p "$repository" /etc/enabled
mount --rbind /run/lab/repository "$repository"

hostname "node-$number"
ip link add eth0 type veth peer name "node-$number" netns 1
nsenter --target 1 --net ip link set "node-$number" master lab up
ip address add "192.0.2.$number/24" dev eth0
ip link set eth0 up
ip link set lo up
ip route add default dev eth0

program() {
    printf '#!/bin/bash\n%s\n' "$2" > "/run/lab/bin/$1"
    chmod 755 "/run/lab/bin/$1"
}
here=/run/lab/repository/conformance/distributions
for name in systemctl systemd-run journalctl snap; do
    program $name "exec ${python@Q} -S $here/service_managers.py $name \"\$@\""
done
for name in k3s k0s microk8s; do
    program $name "PYTHONPATH=/run/lab/repository exec ${python@Q} $here/stand_ins.py $name \"\$@\""
done
program ssh 'exec nsenter --target "$(cat "/run/lab/shared/${1#root@}")" --mount --net --uts bash -ec "$2"'
program scp 'tar -C "${2%/*}" -c "${2##*/}" | ssh "${3%%:*}" "tar -C ${3#*:} -x"'
# A service cannot run from /root or /tmp, where the checkout may be.
printf '%s\n' '#!/run/lab/environment/bin/python' 'from kvshim.cli.main import main' \
    'raise SystemExit(main())' > /run/lab/bin/kvshim
chmod 755 /run/lab/bin/kvshim
ln -s /run/lab/repository/{build/{etcd,etcdctl,etcdutl,kine,kube-apiserver},.venv/bin/kubectl} /run/lab/bin/
if setpriv --reuid=65534 --regid=65534 --clear-groups test -r "$repository/kvshim/__init__.py" -a -x /run/lab/bin/etcd; then
    touch /run/lab/others-can-run
fi

sleep infinity < /dev/null &> /dev/null &
echo $! > "/run/lab/shared/192.0.2.$number"
