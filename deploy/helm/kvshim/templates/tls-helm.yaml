{{- /* A CA is created once. A certificate is issued again when its CA, its names, tls.days or tls.renewal change. */}}
{{- if eq .Values.tls.source "helm" }}
{{- $authorities := dict }}
{{- range $role := list "peer" "client" }}
{{- $name := printf "%s-%s-ca" (include "kvshim.name" $) $role }}
{{- with (lookup "v1" "Secret" $.Release.Namespace $name).data }}
{{- $_ := set $authorities $role (buildCustomCert (get . "tls.crt") (get . "tls.key")) }}
{{- else }}
{{- $issued := trimSuffix "-ca" $name }}
{{- if lookup "v1" "Secret" $.Release.Namespace $issued }}
{{- fail (printf "the Secret %s is missing, and a new CA would refuse the certificates in use: put it back, or check tls.source. To replace the CA, delete the Secret %s too" $name $issued) }}
{{- end }}
{{- $_ := set $authorities $role (genCA $name 7300) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "kvshim.metadata" (list $ $name) | nindent 2 }}
  annotations:
    # Like the volumes, so that clients still work after a reinstallation.
    helm.sh/resource-policy: keep
type: kubernetes.io/tls
data:
  tls.crt: {{ (get $authorities $role).Cert | b64enc }}
  tls.key: {{ (get $authorities $role).Key | b64enc }}
{{- end }}

{{- range include "kvshim.certificates" . | fromYaml }}
{{- $ca := get $authorities .ca }}
{{- $inputs := list . $ca.Cert $.Values.tls.days $.Values.tls.renewal | toJson | sha256sum }}
{{- $existing := lookup "v1" "Secret" $.Release.Namespace .secret }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "kvshim.metadata" (list $ .secret) | nindent 2 }}
  annotations:
    checksum/inputs: {{ quote $inputs }}
type: kubernetes.io/tls
data:
  {{- if eq (dig "metadata" "annotations" "checksum/inputs" "" $existing) $inputs }}
  {{- toYaml $existing.data | nindent 2 }}
  {{- else }}
  {{- $issued := genSignedCert .commonName .addresses .names (int $.Values.tls.days) $ca }}
  ca.crt: {{ $ca.Cert | b64enc }}
  tls.crt: {{ $issued.Cert | b64enc }}
  tls.key: {{ $issued.Key | b64enc }}
  {{- end }}
{{- end }}
{{- end }}
