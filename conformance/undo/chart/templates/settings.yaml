# The application fills this Secret.
apiVersion: v1
kind: Secret
metadata: {name: keys}
---
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: "password-of-version-{{ .Values.version }}"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data:
  open: "y"
  limit: "1e{{ .Values.version }}"
  greeting: "Welcome\nto the shop\n"
  only-in-{{ .Values.version }}: "true"
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ ternary "debug" "prices" .Values.broken }}}
immutable: true
data: {tea: "3"}
