{{- if eq .Values.tls.source "cert-manager" }}
{{- $name := include "kvshim.name" . }}
{{- $issuers := deepCopy .Values.tls.issuers }}
{{- if not (and $issuers.peer $issuers.client) }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "kvshim.metadata" (list . (print $name "-self-signed")) | nindent 2 }}
spec:
  selfSigned: {}
{{- end }}

{{- range $role := list "peer" "client" }}
{{- if not (get $issuers $role) }}
{{- $ca := printf "%s-%s-ca" $name $role }}
{{- $_ := set $issuers $role (dict "name" $ca) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "kvshim.metadata" (list $ $ca) | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $ca }}
  secretName: {{ $ca }}
  duration: {{ mul 7300 24 }}h0m0s
  # With a new key, a renewed CA would refuse the certificates in use.
  privateKey: {rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "kvshim.metadata" (list $ $ca) | nindent 2 }}
spec:
  ca: {secretName: {{ $ca }}}
{{- end }}
{{- end }}

{{- range include "kvshim.certificates" . | fromYaml }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "kvshim.metadata" (list $ .secret) | nindent 2 }}
spec:
  commonName: {{ .commonName }}
  secretName: {{ quote .secret }}
  {{- with .names }}
  dnsNames: {{ toJson . }}
  {{- end }}
  {{- with .addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: [digital signature, key encipherment, client auth{{ if .names }}, server auth{{ end }}]
  duration: {{ mul $.Values.tls.days 24 }}h0m0s
  privateKey: {rotationPolicy: Always}
  issuerRef: {{ get $issuers .ca | toJson }}
{{- end }}
{{- end }}
