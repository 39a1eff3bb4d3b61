#!/bin/sh
# keeper.sh FOLDER COMMAND...: runs a week in a PID namespace until stdin closes, as it also does
# when the caller is killed. Mounts and loop devices end with the namespaces, but a frozen file
# system would keep its writers alive, so this thaws them from outside.
set -eu
folder=$1
shift
mount -t tmpfs week "$folder"
# Each node has a mount namespace for its boot id, and must see what is mounted here later.
mount --make-shared "$folder"
unshare --pid --fork --kill-child sh -c 'mount -t proc proc /proc && "$@"; exit' init "$@" &
trap '' HUP INT TERM
exec > /dev/null 2>&1
set +e
read -r _
kill -KILL $!
for _ in first "after a freeze that was under way"; do
    for disk in "$folder"/*/disk; do fsfreeze --unfreeze "$disk"; done
    sleep 0.3
done
