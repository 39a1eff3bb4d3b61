# Makes a machine of the new mount, network and host name namespaces that run this script.
# It gets its own /etc, /var, /root and /run, so nothing that it writes there reaches the host.
set -eu
number=$1 shared=$2 repository=$3 environment=$4 python=$5

mount -t tmpfs -o mode=755 none /run
mkdir -p /run/systemd/system /run/units /run/lab/{bin,shared,repository,environment}
mount --bind "$shared" /run/lab/shared
for path in "$repository"/{*,.venv}/; do
    mount --rbind -o X-mount.mkdir "$path" "/run/lab/repository/$(basename "$path")"
done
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
as_other() { setpriv --reuid=65534 --regid=65534 --clear-groups env "$@"; }
# Services drop root, and import from the checkout's own path: cover a folder that they cannot enter.
closed= path=$repository
while test "$path" != / && ! as_other test -x "$path"; do
    closed=$path path=$(dirname "$path")
done
test ! -d "$closed" || mount -t tmpfs -o mode=711 none "$closed"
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
for name in systemctl systemd-run journalctl snap apt; do
    program $name "exec ${python@Q} -S $here/service_managers.py $name \"\$@\""
done
for name in k3s k0s; do
    program $name "PYTHONPATH=/run/lab/repository exec ${python@Q} $here/stand_ins.py $name \"\$@\""
done
program microk8s "PYTHONPATH=/run/lab/repository exec ${python@Q} $here/microk8s_stand_in.py \"\$@\""
program ssh 'exec nsenter --target "$(cat "/run/lab/shared/${1#root@}")" --mount --net --uts bash -ec "$2"'
program scp 'tar -C "${2%/*}" -c "${2##*/}" | ssh "${3%%:*}" "tar -C ${3#*:} -x --no-same-owner"'
# A service cannot run from /root or /tmp, where the checkout may be.
cat > /run/lab/bin/kvshim <<EOF
#!/run/lab/environment/bin/python
import os, sys
sys.path[0] = os.environ["PYTHONPATH"] = "/run/lab/release"  # if apt has installed one
from kvshim.cli.main import main
raise SystemExit(main())
EOF
chmod 755 /run/lab/bin/kvshim
ln -s /run/lab/repository/{build/{etcd,etcdctl,etcdutl,kine,kube-apiserver},.venv/bin/kubectl} /run/lab/bin/
if ! as_other test -r "$repository/kvshim/__init__.py" -a -x /run/lab/bin/etcd; then
    echo "services cannot drop root: run chmod -R a+rX $repository/{*,.venv}" >&2
    exit 1
fi

sleep infinity < /dev/null &> /dev/null &
echo $! > "/run/lab/shared/192.0.2.$number"
