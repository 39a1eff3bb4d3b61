{{- $metadata := include "kvshim.metadata" (list . (include "kvshim.name" .)) | fromYaml }}
{{- $_ := merge $metadata.labels (.Values.monitoring.labels | default dict) }}
{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "kvshim.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        # One job for each cluster. etcd's own alerts select the jobs that have "etcd" in their names.
        - {action: replace, targetLabel: job, sourceLabels: [__meta_kubernetes_namespace], replacement: etcd/$1/{{ $metadata.name }}}
        # A pod's address changes at each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- toYaml $metadata | nindent 2 }}
spec: {{- .Files.Get "files/kvshim-alerts.yml" | nindent 2 }}
{{- end }}
