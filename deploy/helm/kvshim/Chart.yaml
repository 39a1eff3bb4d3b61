apiVersion: v2
name: kvshim
description: An etcd v3 cluster whose members replace a lost volume by themselves
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.30.0-0"
keywords: [etcd, kubernetes, datastore]
