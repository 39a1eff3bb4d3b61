# Front ends on PostgreSQL. docs/front-ends.md#on-kubernetes has the steps, and creates the two Secrets.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kvshim
  labels:
    app.kubernetes.io/name: kvshim
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: kvshim
  strategy:
    # An old pod and its cache stay until a new pod is ready.
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvshim
    spec:
      automountServiceAccountToken: false
      # The Service would add variables such as KVSHIM_PORT, which kvshim reports as unknown.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kvshim
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: kvshim
          image: localhost/kvshim:0.9.0
          args:
            - --datastore-endpoint-file=/etc/kvshim/database/url
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://kvshim.$(NAMESPACE).svc:2379
            - --cert-file=/etc/kvshim/tls/tls.crt
            - --key-file=/etc/kvshim/tls/tls.key
            - --trusted-ca-file=/etc/kvshim/tls/ca.crt
            - --client-cert-auth
            # With IPv6, write [$(POD_IP)] here, and [::] for 0.0.0.0.
            - --listen-peer-urls=https://$(POD_IP):2380
            - --listen-metrics-urls=http://0.0.0.0:2381
          env:
            # Every new pod has an empty cache. With "new", it would serve an emptied database as a new cluster.
            - name: ETCD_INITIAL_CLUSTER_STATE
              value: existing
            - name: ETCD_DATA_DIR
              value: /var/lib/kvshim/cache
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # A front end answers once it has filled its cache: allow 10 minutes.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          # /readyz fails while writes would fail.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          # /livez reads only the cache, so a database outage restarts nothing.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          lifecycle:
            # Keep serving until every node has taken this pod out of the Service.
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 100m, memory: 192Mi, ephemeral-storage: 1Gi}
            # Enough memory for the default limits of docs/limits.md. A storage limit would evict the pod with its cache.
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvshim}
            - {name: tmp, mountPath: /tmp}
            - {name: database, mountPath: /etc/kvshim/database, readOnly: true}
            - {name: tls, mountPath: /etc/kvshim/tls, readOnly: true}
      volumes:
        - name: data
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        - name: database
          secret: {secretName: kvshim-database, defaultMode: 0440}
        - name: tls
          secret: {secretName: kvshim-tls, defaultMode: 0440}
