#!/bin/bash
# Becomes the systemd of a container that knows only the units in FOLDER/units. It sees this
# machine's files read-only, and may neither raise a priority nor lower an OOM score.
#   boot_systemd.sh FOLDER PATH...      the paths stay visible, even below /tmp
set -euo pipefail
[ $$ = 1 ] || { echo "boot_systemd.sh must run in namespaces of its own" >&2; exit 1; }
folder=$1

mkdir "$folder/root"
mount --bind -o ro / "$folder/root"
cd "$folder/root"
for path in dev run tmp var; do mount -t tmpfs -o mode=755 tmpfs "$path"; done
mkdir dev/pts dev/shm run/host-root var/tmp
ln -s pts/ptmx dev/ptmx
for device in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0 console:1:3; do
  IFS=: read -r file major minor <<<"$device"
  mknod -m 666 "dev/$file" c "$major" "$minor"
done
for path in "${@:2}"; do mount --mkdir --bind -o ro "$path" ".$path"; done
mount --mkdir --bind "$folder/units" run/units
mount --bind "$folder/units" etc/systemd/system # below /run, units would be enabled-runtime

mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
  mount -t cgroup2 cgroup2 sys/fs/cgroup
else
  mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
  for hierarchy in $(cut -d/ -f5 "$folder/cgroups"); do
    mount --mkdir -t cgroup -o "${hierarchy/systemd/none,name=systemd}" cgroup "sys/fs/cgroup/$hierarchy"
  done
  mount -o remount,ro sys/fs/cgroup
fi

pivot_root . run/host-root
cd /
umount -l /run/host-root
mount --make-rshared /
exec setpriv --bounding-set=-sys_resource,-sys_nice,-sys_time,-sys_module,-sys_rawio,-sys_boot,-syslog \
  env -i container=other SYSTEMD_UNIT_PATH=/etc/systemd/system SYSTEMD_GENERATOR_PATH=/run/none \
  /lib/systemd/systemd --unit=sysinit.target
