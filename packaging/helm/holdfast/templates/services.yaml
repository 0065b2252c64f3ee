{{- $name := include "holdfast.name" . }}
# For the nodes: a name for each pod, also before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: &labels
    {{- include "holdfast.labels" . | nindent 4 }}
  annotations:
    {{- include "holdfast.keep" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    # The peer protocol is not HTTP, so a service mesh must not parse it.
    - name: tcp-peers
      appProtocol: tcp
      port: 4437
      targetPort: http
{{- range $role, $service := dict "storage" $name "edge" (printf "%s-edge" $name) }}
{{- if or (eq $role "storage") $.Values.edge.replicas }}
{{- $options := ternary $.Values.service $.Values.edge.service (eq $role "storage") | default dict }}
---
# For clients: the {{ $role }} nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $service }}
  labels: &labels
    {{- include "holdfast.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
  {{- with $options.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if ne (default "ClusterIP" $options.type) "ClusterIP" }}
  type: {{ $options.type }}
  {{- end }}
  selector: *labels
  ports:
    # Peers use the same port of the pods, for which a service mesh accepts only one protocol.
    - name: http
      appProtocol: tcp
      port: 4437
      targetPort: http
{{- end }}
{{- end }}
