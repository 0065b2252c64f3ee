{{/*
Rejects values that contradict the installed cluster. `helm upgrade --set` resets all other values to their defaults, which would rename the
StatefulSets and bootstrap an empty cluster, or stop nodes that are still voters.
*/}}
{{- define "holdfast.checkLayout" -}}
{{- $advice := "Pass all values of the release with --values; `helm get values` prints them" -}}
{{- $sets := dict -}}
{{- range include "holdfast.sets" . | fromJsonArray -}}
  {{- $_ := set $sets .name . -}}
{{- end -}}
{{- $removed := toStrings (default list .Values.removedNodes) -}}

{{- range $node := include "holdfast.installedNodes" . | fromJsonArray -}}
  {{- $set := get $sets $node.set | default dict -}}
  {{- if and (eq $node.role "storage") (or (not $set) (ne (get $set "zone") $node.zone)) -}}
    {{- $place := ternary "without a zone" (printf "in zone %s" $node.zone) (eq $node.zone "") -}}
    {{- fail (printf "the layout cannot be changed: the StatefulSet %s was installed %s, but zones is now %v. %s" $node.set $place $.Values.zones $advice) -}}
  {{- end -}}
  {{- if and (ge (int64 $node.number) (add $set.first $set.replicas)) (not (has (toString $node.number) $removed)) -}}
    {{- fail (printf "these values have no %s node %v. %s. To remove the node, run `holdfast cluster remove %v`, and then add it to removedNodes" $node.role $node.number $advice $node.number) -}}
  {{- end -}}
{{- end -}}

{{- range $installed := include "holdfast.installed" (list . "apps/v1" "StatefulSet") | fromJsonArray -}}
  {{- with $set := get $sets $installed.metadata.name -}}
    {{- range (first $installed.spec.template.spec.containers).env -}}
      {{- $key := get (dict "HOLDFAST_CLUSTER_NAME" "name" "HOLDFAST_CLUSTER_GROUPS" "groups") .name -}}
      {{- if and $key (ne (toString .value) (toString (get $.Values.cluster $key))) -}}
        {{- fail (printf "cluster.%s cannot be changed from %s to %v. %s" $key .value (get $.Values.cluster $key) $advice) -}}
      {{- end -}}
    {{- end -}}
    {{- /* Kubernetes rejects these, too, but only after Helm has applied the other changes. */ -}}
    {{- $claim := (first $installed.spec.volumeClaimTemplates).spec -}}
    {{- $volume := (get $.Values $set.role).volume -}}
    {{- $isSameSize := eq (include "holdfast.bytes" $claim.resources.requests.storage) (include "holdfast.bytes" $volume.size) -}}
    {{- if not (and $isSameSize (eq (get $claim "storageClassName") (get $volume "storageClassName"))) -}}
      {{- fail (printf "%s.volume differs from the volume claim template of the StatefulSet %s (size %v, storageClassName %q). %s. To enlarge the volumes, see docs/operations/kubernetes.md#enlarge-volumes" $set.role $set.name $claim.resources.requests.storage (get $claim "storageClassName") $advice) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The objects of the release with this API version and kind, as a JSON array. It is empty if Helm does not contact Kubernetes. */}}
{{- define "holdfast.installed" -}}
{{- $root := first . -}}
{{- $labels := include "holdfast.labels" $root | fromYaml -}}
{{- $objects := list -}}
{{- range get (lookup (index . 1) (index . 2) $root.Release.Namespace "") "items" | default list -}}
  {{- if deepEqual $labels (pick (default dict .metadata.labels) "app.kubernetes.io/name" "app.kubernetes.io/instance") -}}
    {{- $objects = append $objects . -}}
  {{- end -}}
{{- end -}}
{{- toJson $objects -}}
{{- end -}}

{{/* The nodes that have a pod or a volume, as a JSON array. Volume claims outlive their StatefulSet, and have the labels of its selector. */}}
{{- define "holdfast.installedNodes" -}}
{{- $labelsOfPods := dict -}}
{{- range $set := include "holdfast.installed" (list . "apps/v1" "StatefulSet") | fromJsonArray -}}
  {{- range until (int $set.spec.replicas) -}}
    {{- $number := add (dig "ordinals" "start" 0 $set.spec) . -}}
    {{- $_ := set $labelsOfPods (printf "%s-%d" $set.metadata.name $number) $set.spec.selector.matchLabels -}}
  {{- end -}}
{{- end -}}
{{- range include "holdfast.installed" (list . "v1" "PersistentVolumeClaim") | fromJsonArray -}}
  {{- if regexMatch "^data-.+-[0-9]+$" .metadata.name -}}
    {{- $_ := set $labelsOfPods (trimPrefix "data-" .metadata.name) .metadata.labels -}}
  {{- end -}}
{{- end -}}
{{- $nodes := list -}}
{{- range $pod, $labels := $labelsOfPods -}}
  {{- $number := splitList "-" $pod | last -}}
  {{- $node := dict "set" (trimSuffix (print "-" $number) $pod) "number" (int $number) -}}
  {{- $nodes = append $nodes (merge $node (dict "role" (get $labels "app.kubernetes.io/component") "zone" (get $labels "holdfast/zone"))) -}}
{{- end -}}
{{- toJson $nodes -}}
{{- end -}}
