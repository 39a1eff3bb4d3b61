# docs/helm.md has the procedures.
# If Helm reports a "missing property", your file has a key with only comments under it: comment out that key too.

# The number of members: 1, 3 or 5. Remove members before you lower it. Raising it restarts no pod.
# `kubectl scale` does not change the list of members. After it, Helm 4 needs --force-conflicts at the next change of size.
replicas: 3

# What a pod does on an empty volume. Changing it restarts no pod.
#   auto       joins the cluster, or founds one if all pods and the backups are empty
#   auto-join  joins, and never founds. Set this after the first start
#   new        founds even beside old backups, and replaces no lost volume. Prefer another backup.to
# While the claim of a pod beyond `replicas` exists, the chart uses auto-join.
initialClusterState: auto

image:
  # Load this image on each node, or push it to your registry: see docs/containers.md.
  # `docker build` makes it only for your machine's architecture.
  repository: localhost/kvshim/etcd
  # By default, the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets, if the registry needs a login.
  pullSecrets: []

# Each member's volume. Kubernetes allows no change after the installation.
# For larger volumes, raise spec.resources.requests.storage in each claim, if its class allows that.
storage:
  size: 10Gi
  # By default, the cluster's default class.
  className: ""

tls:
  # Where the certificates come from. Choose before you install.
  #   helm          the chart issues them once, and you renew them. Whoever can read the namespace's Secrets has the CAs' keys
  #   cert-manager  it issues and renews them, from two new CAs or from `issuers`
  #   secrets       you create and renew the `secrets` below
  # GitOps needs one of the last two: Argo CD and `helm template` would replace the CAs on each run.
  # If you keep a Certificate through a change, cert-manager manages its Secret until you delete that Certificate.
  source: helm
  # false serves clients without TLS, and so lets every pod read and write. Peers always use mutual TLS.
  # Passwords then cross the network unencrypted, and with authentication on, etcdctl in a pod needs --user root.
  clients: true
  # More host names for the server certificate.
  extraNames: []
  # How long a certificate is valid. The CAs last 20 years.
  days: 1825
  # With source helm: change this to issue new certificates from the same CAs. The old ones stay valid until they expire.
  renewal: 0
  # With source helm: allow `helm template`, which creates new CAs on each run.
  allowTemplate: false
  # With source cert-manager: two issuers of your own, each as {name: …, kind: …}. By default, the chart creates them.
  # Members trust an issuer's whole root CA, so each needs a root that nothing else uses. The chart cannot check that.
  issuers:
    peer: {}
    client: {}
  # The Secrets, each with tls.crt, tls.key and ca.crt. By default NAME-peer, NAME-server and NAME-client.
  # With source secrets, they need the following, where NS is the namespace:
  #           CA            usage              names
  #   peer    the peers'    server and client  *.NAME-peers.NS.svc.cluster.local
  #   server  the clients'  server             the same, NAME.NS.svc and 127.0.0.1
  #   client  the clients'  client             the common name root, if you turn on authentication
  # Members trust everything below the CA in ca.crt. Use two roots that nothing else uses, or put only
  # the intermediate CA there: see docs/certificates.md#your-own-certificates.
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
  # A Secret with the object store's variables, such as AWS_ACCESS_KEY_ID: see docs/backups.md#object-stores.
  credentialsSecret: ""
  # A ReadWriteMany claim, which all pods mount at /backups.
  claim: ""

notifications:
  # A Secret whose key notify.urls has one Apprise URL on each line.
  secret: ""
  # A Secret whose key heartbeat.url has the URL to call every minute.
  # If no pod runs at all, Prometheus has no target, and only the heartbeat tells you.
  heartbeatSecret: ""

# For the Prometheus Operator. Port 2381 serves the metrics without TLS, to every pod.
monitoring:
  podMonitor: false
  # The alerts cover every kvshim that Prometheus scrapes, so turn them on in one release only.
  # They do not need etcd's rules.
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

# The pods meet the restricted Pod Security level.
# Where the platform assigns the IDs, as OpenShift does, set these three to "". Helm 4 ignores null in a parent chart's values.
# If you change runAsUser later, also set fsGroupChangePolicy: Always, or the new user cannot open the data.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532

# These two are part of the members' addresses: do not change them after the installation.
# If no pod has ever been ready because clusterDomain is wrong, uninstall the release and install it again.
clusterDomain: cluster.local
# NAME, with which the names of all objects begin. By default, the release's name.
fullnameOverride: ""
