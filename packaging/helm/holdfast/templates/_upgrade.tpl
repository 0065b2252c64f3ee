{{/* Rejects an upgrade that removes access control, TLS, S3 or `envFrom`, unless `allowRemoval` lists it. */}}
{{- define "holdfast.checkRemovals" -}}
{{- $features := dict
  "HOLDFAST_ACCESS_RULES" "access" "HOLDFAST_ACCESS_JWT_KEYS" "access" "HOLDFAST_ACCESS_JWT_SECRET" "access"
  "HOLDFAST_TLS_CERTIFICATE" "tls" "HOLDFAST_TLS_CLIENT_CA" "tls"
  "HOLDFAST_COLD_BACKEND" "s3" "HOLDFAST_S3_BUCKET" "s3" "HOLDFAST_S3_PREFIX" "s3" "HOLDFAST_S3_ENDPOINT" "s3" -}}
{{- $variables := merge (include "holdfast.settings" . | fromYaml) (default dict .Values.env) -}}
{{- $removed := list -}}
{{- range include "holdfast.installed" (list . "apps/v1" "StatefulSet") | fromJsonArray -}}
  {{- $container := first .spec.template.spec.containers -}}
  {{- range $container.env -}}
    {{- if and (hasKey $features .name) (not (hasKey $variables .name)) -}}
      {{- $removed = append $removed (get $features .name) -}}
    {{- end -}}
  {{- end -}}
  {{- /* It may configure any of the three. */ -}}
  {{- if and $container.envFrom (not $.Values.envFrom) -}}
    {{- $removed = append $removed "envFrom" -}}
  {{- end -}}
{{- end -}}
{{- range .Values.allowRemoval -}}
  {{- $removed = without $removed . -}}
{{- end -}}
{{- with uniq $removed | sortAlpha | join ", " -}}
  {{- fail (printf "these values remove settings of %s. Pass all values of the release with --values; `helm get values` prints them. If the removal is intended, set `allowRemoval: [%s]`" . .) -}}
{{- end -}}
{{- end -}}

{{/*
The update strategy of the storage pods. With `podManagementPolicy: Parallel`, a rolling update ignores the disruption
budget and all pods with a lower ordinal, so `holdfast.checkRollout` guards it.
*/}}
{{- define "holdfast.updateStrategy" -}}
{{- $strategy := ternary "RollingUpdate" "OnDelete" (empty .Values.zones) -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "holdfast.name" .) -}}
  {{- $strategy = dig "updateStrategy" "type" "RollingUpdate" .spec -}}
  {{- if and (eq $strategy "RollingUpdate") (eq (toString $.Values.storage.updateStrategy) "OnDelete") -}}
    {{- fail (print "the StatefulSet uses rolling updates. First " (include "holdfast.switchAdvice" $)) -}}
  {{- end -}}
{{- end -}}
{{- $strategy = default $strategy .Values.storage.updateStrategy -}}
{{- if and .Values.zones (eq $strategy "RollingUpdate") -}}
  {{- fail "with zones, storage.updateStrategy must be OnDelete: Kubernetes would update all zones at once" -}}
{{- end -}}
{{- $strategy -}}
{{- end -}}

{{/* Server-side apply cannot remove the field `rollingUpdate`, which Kubernetes has added. */}}
{{- define "holdfast.switchAdvice" -}}
switch to OnDelete: kubectl patch statefulset {{ include "holdfast.name" . }} --namespace {{ .Release.Namespace }} --patch '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}'
{{- end -}}

{{/*
Rejects a rolling update that would stop a ready pod while another one is down. It begins at the highest ordinal, so the
correction of a failed update is accepted.
*/}}
{{- define "holdfast.checkRollout" -}}
{{- $name := include "holdfast.name" . -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $isDegraded := lt (int (dig "status" "readyReplicas" 0 $set)) (int (dig "spec" "replicas" 0 $set)) -}}
{{- if and $isDegraded (not .Values.maintenance) (eq (include "holdfast.updateStrategy" .) "RollingUpdate") -}}
  {{- $down := "" -}}
  {{- range until (int $set.spec.replicas) -}}
    {{- $podName := printf "%s-%d" $name (add1 .) -}}
    {{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName -}}
    {{- $isReady := false -}}
    {{- range dig "status" "conditions" list $pod -}}
      {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp)) -}}
    {{- end -}}
    {{- if not $isReady -}}
      {{- $down = $podName -}}
    {{- else if $down -}}
      {{- fail (printf "pod %s is not ready, and a rolling update would also stop %s. Wait until it is ready, or %s" $down $podName (include "holdfast.switchAdvice" $)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
