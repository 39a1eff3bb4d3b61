{{- /*
Outside the pod template, so that a new size restarts no pod, and every pod that starts has the current list.
A pod that still had a list with only itself would found a second cluster on an empty volume.
*/}}
{{- $name := include "kvshim.name" . }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}
{{- $members = append $members (printf "%s-%d=https://%s-%d.%s:2380" $name . $name . (include "kvshim.domain" $)) }}
{{- end }}
{{- $state := .Values.initialClusterState }}
{{- /* A volume beyond the list may hold the cluster, as after too few replicas. */}}
{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-%d" $name (len $members)) }}
{{- $state = "auto-join" }}
{{- end }}
{{- $listed := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "ETCD_INITIAL_CLUSTER" "" }}
{{- if and $listed (not (hasPrefix (first $members) $listed)) }}
{{- fail (printf "the members' addresses cannot change: set clusterDomain as in %s; or, if no pod has ever been ready, uninstall the release and install it again" $listed) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "kvshim.metadata" (list . $name) | nindent 2 }}
  annotations:
    {{- /* For upgrade-checks.yaml: a template cannot read the previous manifest. */}}
    kvshim/issued-secrets: {{ include "kvshim.issued" . | quote }}
data:
  ETCD_INITIAL_CLUSTER: {{ join "," $members | quote }}
  ETCD_INITIAL_CLUSTER_STATE: {{ $state }}
