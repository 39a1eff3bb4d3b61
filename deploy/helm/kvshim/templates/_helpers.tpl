{{/* As a dependency, the chart leaves the release's name to its parent. */}}
{{- define "kvshim.name" -}}
{{- $own := ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) .Chart.IsRoot -}}
{{- .Values.fullnameOverride | default $own -}}
{{- end }}

{{- define "kvshim.selector" -}}
app.kubernetes.io/name: kvshim
app.kubernetes.io/instance: {{ include "kvshim.name" . | quote }}
{{- end }}

{{/* Takes the context and a name. No label has the version: Helm 4 refuses to change it on a restored object. */}}
{{- define "kvshim.metadata" -}}
{{- $ := first . -}}
name: {{ last . | quote }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "kvshim.selector" $ | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
{{- end }}

{{/* The domain in which each pod has its name. */}}
{{- define "kvshim.domain" -}}
{{ include "kvshim.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "kvshim.scheme" -}}
{{ ternary "https" "http" .Values.tls.clients }}
{{- end }}

{{- define "kvshim.endpoint" -}}
{{ include "kvshim.scheme" . }}://{{ include "kvshim.name" . }}.{{ .Release.Namespace }}.svc:2379
{{- end }}

{{/* The certificates, for every source. With a wildcard, they need no change when the cluster grows. */}}
{{- define "kvshim.certificates" -}}
{{- $name := include "kvshim.name" . -}}
{{- $pods := printf "*.%s" (include "kvshim.domain" .) -}}
{{- $service := printf "%s.%s" $name .Release.Namespace -}}
{{- $names := list $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) -}}
peer:
  secret: {{ .Values.tls.secrets.peer | default (print $name "-peer") | quote }}
  ca: peer
  commonName: {{ $name }}-peer
  names: {{ list $pods | toJson }}
  addresses: []
{{- if .Values.tls.clients }}
server:
  secret: {{ .Values.tls.secrets.server | default (print $name "-server") | quote }}
  ca: client
  commonName: {{ $name }}-server
  names: {{ concat $names (list $pods "localhost") (.Values.tls.extraNames | default list) | toJson }}
  addresses: [127.0.0.1]
client:
  secret: {{ .Values.tls.secrets.client | default (print $name "-client") | quote }}
  ca: client
  commonName: root
  names: []
  addresses: []
{{- end }}
{{- end }}

{{/* The certificates' Secrets that are part of the release, separated by spaces. */}}
{{- define "kvshim.issued" -}}
{{- if eq .Values.tls.source "helm" }}
{{- range include "kvshim.certificates" . | fromYaml }}{{ .secret }} {{ end }}
{{- end }}
{{- end }}

{{/* What the members and the test have in common. */}}
{{- define "kvshim.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- $restricted := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- /* Otherwise the kubelet makes all data files readable by the group at each start. */}}
{{- $_ := set $restricted "fsGroupChangePolicy" "OnRootMismatch" }}
{{- $context := mergeOverwrite $restricted (.Values.podSecurityContext | default dict) }}
{{- /* Helm 4 drops a null in a parent chart's values before it can remove a default. */}}
{{- range $id := list "runAsUser" "runAsGroup" "fsGroup" }}
{{- if eq (get $context $id | toString) "" }}
{{- $_ := unset $context $id }}
{{- end }}
{{- end }}
securityContext: {{- toYaml $context | nindent 2 }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "kvshim.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}
