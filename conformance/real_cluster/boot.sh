#!/bin/bash
# The first process of a node, in new namespaces: mounts its disk and becomes systemd.
#   boot.sh FOLDER SHARED BRIDGE_NAMESPACE      node.py prepares FOLDER
set -euo pipefail
folder=$1 shared=$2 bridge=$3
[ $$ = 1 ] || { echo "boot.sh must run in namespaces of its own" >&2; exit 1; }

if [ "${4:-}" != in-cgroups ]; then
  while read -r group; do echo 0 >"$group/cgroup.procs"; done <"$folder/cgroups"
  exec unshare --cgroup bash "$0" "$@" in-cgroups
fi

name=$(basename "$folder")
ip link add eth0 type veth peer name "$name" netns "$bridge"
nsenter --net="$bridge" ip link set "$name" master bridge up
ip -batch "$folder/network"

mount -o loop,noinit_itable "$folder/disk" "$folder/root"
cd "$folder/root"
cp -r "$folder/etc" .
echo "$name" >/proc/sys/kernel/hostname
mount --bind "$shared" mnt/shared
mount -t tmpfs -o mode=755 tmpfs run

# The kubelet opens /dev/kmsg; it gets /dev/null under that name.
mount -t tmpfs -o mode=755 tmpfs dev
for device in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0 kmsg:1:3 console:1:3; do
  IFS=: read -r file major minor <<<"$device"
  mknod -m 666 "dev/$file" c "$major" "$minor"
done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx

# The kernel is the host's, so its settings are read-only, except those of the node's network.
# The kubelet insists on six values, and reads them from plain files.
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=run/sysctl-$(basename "${setting%=*}")
  echo "${setting#*=}" >"$file"
  mount --bind "$file" "proc/sys/${setting%=*}"
done
echo 1 >proc/sys/net/ipv4/ip_forward
mount -t sysfs -o ro sysfs sys

if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
  mount -t cgroup2 cgroup2 sys/fs/cgroup
else
  mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
  for hierarchy in $(cut -d/ -f5 "$folder/cgroups"); do
    mkdir "sys/fs/cgroup/$hierarchy"
    mount -t cgroup -o "${hierarchy/systemd/none,name=systemd}" cgroup "sys/fs/cgroup/$hierarchy"
  done
  mount -o remount,ro sys/fs/cgroup
fi

mkdir -p .host
pivot_root . .host
cd /
export PATH=/usr/sbin:/usr/bin
umount -l /.host
mount --make-rshared /
exec setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read \
  env -i container=other /lib/systemd/systemd
