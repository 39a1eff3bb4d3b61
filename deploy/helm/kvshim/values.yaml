# docs/helm.md has the procedures.

# The number of members: 1, 3 or 5. Remove members before you lower it.
replicas: 3

# What a pod does on an empty volume. Changing it restarts no pod.
#   auto       joins the cluster, or founds one if all pods and the backups are empty
#   auto-join  joins, and never founds. Set this after the first start
#   new        founds even beside old backups, and replaces no lost volume. Prefer another backup.to
# While the claim of a pod beyond `replicas` exists, the chart uses auto-join.
initialClusterState: auto

image:
  # Load this image on each node, or push it to your registry: see docs/containers.md.
  repository: localhost/kvshim/etcd
  # By default, the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Each member's volume. Kubernetes allows no change after the installation.
storage:
  size: 10Gi
  # By default, the cluster's default class.
  className: ""

tls:
  # Where the certificates come from: helm, cert-manager or secrets. Choose before you install.
  # GitOps needs one of the last two.
  source: helm
  # false serves clients without TLS, and so lets every pod read and write. Peers always use mutual TLS.
  clients: true
  # More host names for the server certificate.
  extraNames: []
  # How long a certificate is valid. The CAs last 20 years.
  days: 1825
  # With source helm: change this to issue new certificates from the same CAs.
  renewal: 0
  # With source helm: allow `helm template`, which creates new CAs on each run.
  allowTemplate: false
  # With source cert-manager: two issuers of your own, each as {name: …, kind: …}. By default, the chart creates them.
  # Members trust an issuer's whole root CA, so each needs a root that nothing else uses. The chart cannot check that.
  issuers:
    peer: {}
    client: {}
  # The Secrets, each with tls.crt, tls.key and ca.crt. By default NAME-peer, NAME-server and NAME-client.
  secrets:
    peer: ""
    server: ""
    client: ""

backup:
  # An s3://, gs:// or az:// URL, or /backups for the claim below. Empty means no backups.
  # The bucket or folder must exist. Give each release its own path.
  to: ""
  # A Secret whose key backup.key encrypts the backups.
  keySecret: ""
  # A Secret with the object store's variables, such as AWS_ACCESS_KEY_ID.
  credentialsSecret: ""
  # A ReadWriteMany claim, which all pods mount at /backups.
  claim: ""

notifications:
  # A Secret whose key notify.urls has one Apprise URL on each line.
  secret: ""
  # A Secret whose key heartbeat.url has the URL to call every minute.
  heartbeatSecret: ""

# For the Prometheus Operator.
monitoring:
  podMonitor: false
  # The alerts cover every kvshim that Prometheus scrapes, so turn them on in one release only.
  alerts: false
  # The labels by which your Prometheus selects both.
  labels: {}

# More settings, as variables: {ETCD_AUTO_COMPACTION_RETENTION: 1h}. See docs/configuration.md.
env: {}
# Names of more Secrets. Each is mounted at /etc/kvshim/secrets/NAME.
extraSecrets: []

# For `helm test`, once you have turned on authentication: a Secret whose key password has root's password.
testPasswordSecret: ""

# Whether members run on different nodes: preferred or required. Different zones are always preferred.
spread: preferred
nodeSelector: {}
tolerations: []
priorityClassName: ""
# An existing account, as for workload identity. kvshim does not use Kubernetes' API.
serviceAccountName: ""
podLabels: {}
podAnnotations: {}

resources:
  requests: {cpu: 100m, memory: 192Mi}
  # Enough for the default limits of docs/limits.md.
  limits: {memory: 4Gi}

# Where the platform assigns the IDs, as OpenShift does, set these three to "".
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532

# These two are part of the members' addresses: do not change them after the installation.
clusterDomain: cluster.local
# NAME, with which the names of all objects begin. By default, the release's name.
fullnameOverride: ""
