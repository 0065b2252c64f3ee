{{/* The prefix of all names. It leaves room for the suffixes of pods and of their revision labels. */}}
{{- define "holdfast.name" -}}
{{- $name := ternary .Release.Name (printf "%s-holdfast" .Release.Name) (contains "holdfast" .Release.Name) -}}
{{- $name | trunc 44 | trimSuffix "-" -}}
{{- end -}}

{{- define "holdfast.labels" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The StatefulSets, as a JSON array. The ordinal of a pod is the number of its node. */}}
{{- define "holdfast.sets" -}}
{{- $name := include "holdfast.name" . -}}
{{- $sets := list -}}
{{- range $index, $zone := .Values.zones -}}
  {{- $set := dict "name" (printf "%s-z%d" $name (add1 $index)) "role" "storage" "zone" $zone -}}
  {{- $sets = append $sets (merge $set (dict "first" (add1 (mul 100 (add1 $index))) "replicas" $.Values.storage.replicasPerZone)) -}}
{{- else -}}
  {{- $sets = append $sets (dict "name" $name "role" "storage" "first" 1 "replicas" .Values.storage.replicas) -}}
{{- end -}}
{{- if .Values.edge.replicas -}}
  {{- $sets = append $sets (dict "name" (printf "%s-edge" $name) "role" "edge" "first" 1001 "replicas" .Values.edge.replicas) -}}
{{- end -}}
{{- toJson $sets -}}
{{- end -}}

{{/*
The three nodes that bootstrap the cluster, and through which the others join it, as a JSON array. They are in different zones where
possible, and stay the same when the cluster is scaled, so that no pod restarts.
*/}}
{{- define "holdfast.seeds" -}}
{{- $seeds := list -}}
{{- range $position := until 3 -}}
  {{- range $set := include "holdfast.sets" $ | fromJsonArray -}}
    {{- if and (eq $set.role "storage") (lt $position (int $set.replicas)) -}}
      {{- $number := add $set.first $position -}}
      {{- $seeds = append $seeds (dict "number" $number "pod" (printf "%s-%d" $set.name $number)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if lt (len $seeds) 3 -}}
  {{- fail "a cluster needs at least three storage nodes: list more zones, or raise storage.replicasPerZone" -}}
{{- end -}}
{{- toJson (slice $seeds 0 3) -}}
{{- end -}}
