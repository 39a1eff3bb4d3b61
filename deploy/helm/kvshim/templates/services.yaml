{{- $name := include "kvshim.name" . }}
apiVersion: v1
kind: Service
metadata: {{- include "kvshim.metadata" (list . $name) | nindent 2 }}
spec:
  selector: {{- include "kvshim.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
---
apiVersion: v1
kind: Service
metadata: {{- include "kvshim.metadata" (list . (print $name "-peers")) | nindent 2 }}
spec:
  clusterIP: None
  # Members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "kvshim.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
