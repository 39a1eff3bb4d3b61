{{- /* Without the members' labels, by which the Services and the disruption budget would select it. */}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "kvshim.name" . }}-test
  namespace: {{ quote .Release.Namespace }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "kvshim.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: test
      {{- include "kvshim.container" . | nindent 6 }}
      {{- with .Values.testPasswordSecret }}
      env:
        - name: ETCDCTL_PASSWORD
          valueFrom:
            secretKeyRef: {name: {{ quote . }}, key: password}
      {{- end }}
      command:
        - kvshim
        - status
        - --cluster
        - --endpoints={{ include "kvshim.endpoint" . }}
        {{- if .Values.testPasswordSecret }}
        - --user=root
        {{- end }}
  {{- with (include "kvshim.certificates" . | fromYaml).client }}
        - --cacert=/etc/kvshim/client/ca.crt
        - --cert=/etc/kvshim/client/tls.crt
        - --key=/etc/kvshim/client/tls.key
      volumeMounts:
        - {name: client, mountPath: /etc/kvshim/client, readOnly: true}
  volumes:
    - name: client
      secret: {secretName: {{ quote .secret }}, defaultMode: 0440}
  {{- end }}
