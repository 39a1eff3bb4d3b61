# Each version changes some fields, adds some and removes those of the version before.
version: 1
storageClass: retain
clusterRole: true
# A bad deploy, which also drops the ConfigMap `prices` and adds the ConfigMap `debug`.
broken: false
