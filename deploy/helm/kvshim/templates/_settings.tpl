{{/* Variables instead of flags, so that a command under `kubectl exec` has the node's settings. */}}
{{- define "kvshim.settings" -}}
{{- $scheme := include "kvshim.scheme" . -}}
{{- /* The namespace in which the pod runs, so that a copy of these objects does not pass for the original. */ -}}
{{- $host := printf "$(POD_NAME).%s-peers.$(POD_NAMESPACE).svc.%s" (include "kvshim.name" .) .Values.clusterDomain -}}
KVSHIM_POD: $(POD_NAMESPACE)/$(POD_NAME)
TMPDIR: /tmp
ETCD_NAME: $(POD_NAME)
ETCD_DATA_DIR: /var/lib/kvshim/data
ETCD_LISTEN_METRICS_URLS: http://0.0.0.0:2381
ETCD_LISTEN_PEER_URLS: https://0.0.0.0:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS: https://{{ $host }}:2380
ETCD_PEER_CERT_FILE: /etc/kvshim/peer/tls.crt
ETCD_PEER_KEY_FILE: /etc/kvshim/peer/tls.key
ETCD_PEER_TRUSTED_CA_FILE: /etc/kvshim/peer/ca.crt
ETCD_PEER_CLIENT_CERT_AUTH: true
ETCD_LISTEN_CLIENT_URLS: {{ $scheme }}://0.0.0.0:2379
ETCD_ADVERTISE_CLIENT_URLS: {{ $scheme }}://{{ $host }}:2379
{{- if .Values.tls.clients }}
ETCD_CERT_FILE: /etc/kvshim/server/tls.crt
ETCD_KEY_FILE: /etc/kvshim/server/tls.key
ETCD_TRUSTED_CA_FILE: /etc/kvshim/server/ca.crt
ETCD_CLIENT_CERT_AUTH: true
ETCDCTL_CERT: /etc/kvshim/client/tls.crt
ETCDCTL_KEY: /etc/kvshim/client/tls.key
ETCDCTL_CACERT: /etc/kvshim/client/ca.crt
{{- end }}
{{- with .Values.backup.to }}
KVSHIM_BACKUP_TO: {{ quote . }}
{{- end }}
{{- if .Values.backup.keySecret }}
KVSHIM_BACKUP_KEY_FILE: /etc/kvshim/backup/backup.key
{{- end }}
{{- if .Values.notifications.secret }}
KVSHIM_NOTIFY_FILE: /etc/kvshim/notify/notify.urls
{{- end }}
{{- if .Values.notifications.heartbeatSecret }}
KVSHIM_HEARTBEAT_URL_FILE: /etc/kvshim/heartbeat/heartbeat.url
{{- end }}
{{- end }}

{{/* The Secrets that a member mounts, by volume. A missing notification must not keep it from starting. */}}
{{- define "kvshim.secrets" -}}
{{- range $role, $certificate := include "kvshim.certificates" . | fromYaml }}
{{ $role }}: {secret: {{ quote $certificate.secret }}}
{{- end }}
{{- with .Values.backup.keySecret }}
backup: {secret: {{ quote . }}}
{{- end }}
{{- with .Values.notifications.secret }}
notify: {secret: {{ quote . }}, optional: true}
{{- end }}
{{- with .Values.notifications.heartbeatSecret }}
heartbeat: {secret: {{ quote . }}, optional: true}
{{- end }}
{{- range $index, $secret := .Values.extraSecrets }}
extra-{{ $index }}: {secret: {{ quote $secret }}, folder: {{ print "secrets/" $secret | quote }}, optional: true}
{{- end }}
{{- end }}
