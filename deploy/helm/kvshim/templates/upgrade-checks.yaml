{{- /* Helm deletes what a release no longer has, even if pods mount it. This file renders nothing. */}}
{{- if .Release.IsUpgrade }}
{{- $name := include "kvshim.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $running := lookup "apps/v1" "StatefulSet" $namespace $name }}

{{- /* A parent chart may have this one several times, so there only the default name is known to be ours. */}}
{{- if not $running }}
{{- range (lookup "apps/v1" "StatefulSet" $namespace "").items }}
{{- $isChart := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .) "kvshim" }}
{{- $isRelease := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name }}
{{- if and $isChart $isRelease (or $.Chart.IsRoot (eq .metadata.name (printf "%s-%s" $.Release.Name $.Chart.Name))) }}
{{- fail (printf "a new name would delete the members and their certificates, and start an empty cluster: set fullnameOverride=%s" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}

{{- $defaults := list (print $name "-peer") (print $name "-server") (print $name "-client") }}
{{- $mounted := $defaults }}
{{- range dig "spec" "template" "spec" "volumes" list $running }}
{{- if has .name (list "peer" "server" "client") }}
{{- $mounted = append $mounted .secret.secretName }}
{{- end }}
{{- end }}
{{- $wanted := list }}
{{- range include "kvshim.certificates" . | fromYaml }}
{{- $wanted = append $wanted .secret }}
{{- end }}

{{- /* Helm deletes by name, so also a Secret that has replaced its own. 0.6.0 has no record: its CA is the sign. */}}
{{- $recorded := lookup "v1" "ConfigMap" $namespace $name | dig "metadata" "annotations" dict }}
{{- $hasRecord := hasKey $recorded "kvshim/issued-secrets" }}
{{- $issued := get $recorded "kvshim/issued-secrets" | splitList " " }}
{{- $caOwner := lookup "v1" "Secret" $namespace (print $name "-peer-ca") | dig "metadata" "annotations" "meta.helm.sh/release-name" "" }}

{{- $deleted := list }}
{{- range $secret := uniq $mounted }}
{{- with lookup "v1" "Secret" $namespace $secret }}
{{- $marks := .metadata.annotations | default dict }}
{{- $isOurs := has $secret $issued }}
{{- if and (not $hasRecord) (has $secret $defaults) }}
{{- $isOurs = has $.Release.Name (list $caOwner (get $marks "meta.helm.sh/release-name")) }}
{{- end }}
{{- $stays := and (eq $.Values.tls.source "helm") (has $secret $wanted) }}
{{- if and $isOurs (not $stays) (ne (get $marks "helm.sh/resource-policy") "keep") }}
{{- $deleted = append $deleted (print "secret/" $secret) }}
{{- end }}

{{- /* cert-manager may be set to delete a Secret with its Certificate. */}}
{{- $stays = and (eq $.Values.tls.source "cert-manager") (has $secret $wanted) }}
{{- if and (hasKey $marks "cert-manager.io/certificate-name") (not $stays) ($.Capabilities.APIVersions.Has "cert-manager.io/v1") }}
{{- $certificate := lookup "cert-manager.io/v1" "Certificate" $namespace $secret }}
{{- $isOurs = eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $certificate) "kvshim" }}
{{- if and $isOurs (ne (dig "metadata" "annotations" "helm.sh/resource-policy" "" $certificate) "keep") }}
{{- $deleted = append $deleted (print "certificate.cert-manager.io/" $secret) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- with $deleted }}
{{- fail (printf "this upgrade would delete certificates that pods mount. Leave the tls values as they were, or first keep those certificates: `kubectl -n %s annotate --overwrite %s helm.sh/resource-policy=keep`" $namespace (join " " .)) }}
{{- end }}
{{- end }}
