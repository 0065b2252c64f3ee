# One budget for all zones: any two storage nodes may be voters of the same group.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "holdfast.name" . }}
  labels: &labels
    {{- include "holdfast.labels" . | nindent 4 }}
    app.kubernetes.io/component: storage
spec:
  maxUnavailable: 1
  selector:
    matchLabels: *labels
