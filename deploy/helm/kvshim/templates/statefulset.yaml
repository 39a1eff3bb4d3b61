{{- $name := include "kvshim.name" . }}
{{- $labels := include "kvshim.selector" . | fromYaml }}
{{- $selector := dict "matchLabels" $labels | toJson }}
{{- $secrets := include "kvshim.secrets" . | fromYaml }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "kvshim.metadata" (list . $name) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # No pod is ready before a majority runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # DNS may give a replaced pod's old address for this long. Until then the pod may reach only the
  # leader, and the cluster would lose its quorum if that restarted next.
  # With Parallel, Kubernetes before 1.34 does not wait for it.
  minReadySeconds: 30
  selector: {{ $selector }}
  template:
    metadata:
      labels: {{- merge (dict) $labels (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "kvshim.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.spread "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {{ $selector }}}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {{ $selector }}}
            - weight: 50
              podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {{ $selector }}}
      containers:
        - name: kvshim
          {{- include "kvshim.container" . | nindent 10 }}
          command: [kvshim]
          envFrom:
            {{- with .Values.backup.credentialsSecret }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
            - configMapRef: {name: {{ quote $name }}}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            {{- range $variable, $value := mergeOverwrite (include "kvshim.settings" . | fromYaml) (.Values.env | default dict) }}
            - name: {{ quote $variable }}
              {{- /* Helm would print a large number as 8.589934592e+09. */}}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # Allow 30 minutes to check or repair a large store.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 5
            failureThreshold: 3
          # /livez needs no quorum, so a member that waits is not restarted.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          lifecycle:
            # Keep serving until every node has taken this pod out of the Service.
            preStop:
              sleep: {seconds: 5}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvshim}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.backup.claim }}
            - {name: backups, mountPath: /backups}
            {{- end }}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: {{ print "/etc/kvshim/" (.folder | default $volume) | quote }}, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- with .Values.backup.claim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- range $volume, $_ := $secrets }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote .secret }}, defaultMode: 0440, optional: {{ .optional | default false }}}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
