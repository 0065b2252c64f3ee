{{- $ingress := default dict .Values.ingress }}
{{- if $ingress.host }}
{{- $name := include "holdfast.name" . }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
  {{- with $ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecretName }}
  tls:
    - hosts: [{{ quote $ingress.host }}]
      secretName: {{ quote . }}
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          {{- range default (list "/v1") $ingress.paths }}
          - path: {{ quote . }}
            pathType: Prefix
            backend:
              service:
                name: {{ $name }}{{ if $.Values.edge.replicas }}-edge{{ end }}
                port:
                  name: http
          {{- end }}
{{- else if or $ingress.className $ingress.tlsSecretName $ingress.annotations }}
{{- fail "the values in ingress have no effect without ingress.host" }}
{{- end }}
