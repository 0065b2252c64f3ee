{{- $name := include "holdfast.name" . }}
# For the nodes: a name for each pod, also before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: &labels
    {{- include "holdfast.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    - name: http
      port: 4437
      targetPort: http
{{- range $role, $service := dict "storage" $name "edge" (printf "%s-edge" $name) }}
{{- if or (eq $role "storage") $.Values.edge.replicas }}
---
# For clients: the {{ $role }} nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $service }}
  labels: &labels
    {{- include "holdfast.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
spec:
  selector: *labels
  ports:
    - name: http
      port: 4437
      targetPort: http
{{- end }}
{{- end }}
