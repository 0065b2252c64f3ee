apiVersion: v2
name: holdfast
description: A replicated server for durable streams
type: application
version: 0.7.0
appVersion: "0.7.0"
# StatefulSet ordinals, and the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
