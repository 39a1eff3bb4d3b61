apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "kvshim.metadata" (list . (include "kvshim.name" .)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "kvshim.selector" . | nindent 6 }}
