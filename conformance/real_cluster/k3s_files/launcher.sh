#!/bin/bash
# Does for a plain build of K3s what a release's program does: it chooses a tool by its name.
name=${0##*/}
case "$name $1" in "k3s kubectl" | "k3s crictl" | "k3s ctr") name=$1 && shift ;; esac
exec -a "$name" /opt/k3s/plain "$@"
