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
possible, and stay the same when the cluster is scaled, so that no pod restarts. A trial has only one.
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
{{- if and .Values.zones (lt (len $seeds) 3) -}}
  {{- fail "a cluster needs at least three storage nodes: list more zones, or raise storage.replicasPerZone" -}}
{{- else if eq (len $seeds) 2 -}}
  {{- fail "two storage nodes tolerate no failure: set storage.replicas to at least 3, or to 1 for a trial" -}}
{{- end -}}
{{- toJson (slice $seeds 0 (min 3 (len $seeds))) -}}
{{- end -}}

{{/* The bytes of a Kubernetes quantity, such as 1.5Gi or 500M. */}}
{{- define "holdfast.bytes" -}}
{{- $text := toString . -}}
{{- $suffix := regexFind "[kKMGTP]i?$" $text -}}
{{- $factors := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 "Pi" 0x4000000000000 -}}
{{- mulf (trimSuffix $suffix $text) (get $factors $suffix) | int64 -}}
{{- end -}}

{{/* The bytes of a size in the server's notation, such as 512MiB or "1 gb". */}}
{{- define "holdfast.settingBytes" -}}
{{- $quantity := toString . | nospace | upper | trimSuffix "B" | replace "I" "i" -}}
{{- include "holdfast.bytes" (regexReplaceAll "K$" $quantity "k") -}}
{{- end -}}

{{/*
The variables of a pod that follow from its `resources`, the `settings` and `env`, as a JSON object. `http.max_waiters` is as high as the memory limit
permits: 1280 MiB are for the default caches and buffers, including those of the index, `http.max_read_memory` is for slow readers,
and each live reader needs 24 KiB (docs/operations/sizing.md). Each may have its own connection, and the margin in the 1280 MiB covers 10,000 further connections.
*/}}
{{- define "holdfast.variables" -}}
{{- $variables := dict "HOLDFAST_LOG_FORMAT" "json" -}}
{{- with dig "limits" "memory" "" (default dict .resources) -}}
  {{- $spare := sub (include "holdfast.bytes" .) (mul 1280 1024 1024) -}}
  {{- $reads := get (default dict $.env) "HOLDFAST_HTTP_MAX_READ_MEMORY" | default "512MiB" | include "holdfast.settingBytes" -}}
  {{- $fitting := div (sub $spare $reads) (mul 24 1024) | max 1000 | min 10000000 -}}
  {{- $wanted := get (default dict $.env) "HOLDFAST_HTTP_MAX_WAITERS" | int64 -}}
  {{- /* An explicit number may use the memory for slow readers, so that values for earlier charts stay valid. */ -}}
  {{- if gt $wanted (div $spare (mul 24 1024) | max 1000 | min 10000000) -}}
    {{- fail (printf "HOLDFAST_HTTP_MAX_WAITERS is %d, but only %d live readers fit into %s.resources.limits.memory (%v): raise the limit, or remove the variable" $wanted $fitting $.role .) -}}
  {{- end -}}
  {{- $_ := set $variables "HOLDFAST_HTTP_MAX_WAITERS" $fitting -}}
  {{- /* The variable would override one from `envFrom`. */ -}}
  {{- if not $.envFrom -}}
    {{- $_ := set $variables "HOLDFAST_HTTP_MAX_CONNECTIONS" (add (default $fitting $wanted) (max $fitting $wanted | min 10000) | min 1000000) -}}
  {{- end -}}
{{- end -}}
{{- toJson (mergeOverwrite $variables .settings (default dict .env)) -}}
{{- end -}}

{{/* The ServiceAccount of the pods; empty for the default one. */}}
{{- define "holdfast.serviceAccount" -}}
{{- if .Values.serviceAccountName -}}
  {{- .Values.serviceAccountName -}}
{{- else if (.Values.serviceAccount).create -}}
  {{- include "holdfast.name" . -}}
{{- end -}}
{{- end -}}

{{/* A warning if there are more storage nodes than replicas. */}}
{{- define "holdfast.groupsWarning" -}}
{{- $nodes := mul (len (default list .Values.zones)) .Values.storage.replicasPerZone | default (int64 .Values.storage.replicas) -}}
{{- $replicas := mul .Values.cluster.groups .Values.cluster.voters -}}
{{- if gt $nodes $replicas -}}
WARNING: {{ .Values.cluster.groups }} groups use only {{ $replicas }} of the {{ $nodes }} storage nodes. Only a new cluster can have a higher cluster.groups: see docs/operations/clusters.md#number-of-groups.
{{- end -}}
{{- end -}}

{{/* For what the cluster cannot run without: neither Helm nor Argo CD deletes it. */}}
{{- define "holdfast.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Prune=false,Delete=false
{{- end -}}
