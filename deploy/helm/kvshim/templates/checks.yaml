{{- /* The mistakes that values.schema.json cannot find or explain. This file renders nothing. */}}
{{- $name := include "kvshim.name" . }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,50}[a-z0-9])?$" $name) }}
{{- fail (printf "%q cannot name the pods: set fullnameOverride to at most 52 letters, digits and hyphens, beginning with a letter" $name) }}
{{- end }}

{{- with .Values.backup }}
{{- if and (hasPrefix "/" (.to | default "")) (not .claim) }}
{{- fail "backup.to is a folder, but no volume is mounted there: set backup.claim" }}
{{- end }}
{{- if and (not .to) (or .claim .keySecret .credentialsSecret) }}
{{- fail "backups have no destination: set backup.to" }}
{{- end }}
{{- end }}

{{- range $variable, $_ := pick (.Values.env | default dict) "ETCD_NAME" "ETCD_DATA_DIR" "ETCD_INITIAL_CLUSTER" "ETCD_INITIAL_CLUSTER_STATE" "ETCD_INITIAL_ADVERTISE_PEER_URLS" "ETCD_CONFIG_FILE" }}
{{- fail (printf "env.%s would override how the chart forms the cluster: remove it" $variable) }}
{{- end }}

{{- with .Values.tls }}
{{- if and (or .issuers.peer .issuers.client) (ne .source "cert-manager") }}
{{- fail "tls.issuers needs tls.source=cert-manager" }}
{{- end }}
{{- $implied := dict "kind" "Issuer" "group" "cert-manager.io" }}
{{- if and .issuers.peer (deepEqual (merge (dict) .issuers.peer $implied) (merge (dict) .issuers.client $implied)) }}
{{- fail "with one CA, every client could act as a member: name two issuers with different root CAs in tls.issuers" }}
{{- end }}
{{- if and .secrets.peer (has .secrets.peer (list .secrets.server .secrets.client)) }}
{{- fail "with one CA, every client could act as a member: give tls.secrets.peer a Secret and a root CA of its own" }}
{{- end }}
{{- if and (eq .source "helm") (or .secrets.peer .secrets.server .secrets.client) }}
{{- fail "tls.secrets needs tls.source=secrets or tls.source=cert-manager" }}
{{- end }}
{{- /* A cluster answers with a list, even if that has no items. */}}
{{- if and (eq .source "helm") (not .allowTemplate) (not (lookup "v1" "Service" $.Release.Namespace "")) }}
{{- fail "without access to the cluster, as under `helm template` or Argo CD, each run would replace the CAs. For GitOps, set tls.source to cert-manager or secrets. For a preview, pass --dry-run=server or --set tls.allowTemplate=true" }}
{{- end }}
{{- end }}
