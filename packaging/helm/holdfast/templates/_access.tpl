{{/*
Rejects values with which no node would start: they must choose between access rules and an open cluster. Helm cannot
read the variables of `envFrom`, so an issuer or an audience in `env` stands for the JWT keys or secret in there.
*/}}
{{- define "holdfast.checkAccess" -}}
{{- $variables := mergeOverwrite (include "holdfast.settings" . | fromYaml) (default dict .Values.env) -}}
{{- $claims := compact (list $variables.HOLDFAST_ACCESS_JWT_ISSUER $variables.HOLDFAST_ACCESS_JWT_AUDIENCE) -}}
{{- $hasJwt := or $variables.HOLDFAST_ACCESS_JWT_KEYS $variables.HOLDFAST_ACCESS_JWT_SECRET (and .Values.envFrom $claims) -}}
{{- $isProtected := or $variables.HOLDFAST_ACCESS_RULES $hasJwt -}}
{{- $isOpen := eq (toString $variables.HOLDFAST_ACCESS_REQUIRED) "false" -}}
{{- if not (or $isProtected $isOpen) -}}
  {{- $hint := ternary "" ". If envFrom configures JWTs, set HOLDFAST_ACCESS_JWT_ISSUER and HOLDFAST_ACCESS_JWT_AUDIENCE in env" (empty .Values.envFrom) -}}
  {{- fail (print "these values have no access rules. Set access.secretName to a Secret with the key access.toml, or set access.required to false, which lets everyone who reaches the pods read, write and delete all streams" $hint ". See docs/operations/kubernetes.md#helm") -}}
{{- else if and $isProtected $isOpen -}}
  {{- fail "these values have access rules, but access.required is false, which would open the cluster if the rules were lost: remove it" -}}
{{- else if and $hasJwt (lt (len $claims) 2) -}}
  {{- fail "JWTs need an issuer and an audience: set HOLDFAST_ACCESS_JWT_ISSUER and HOLDFAST_ACCESS_JWT_AUDIENCE in env" -}}
{{- end -}}
{{- end -}}

{{/* Rejects a cluster whose nodes could not authenticate each other. An operator may create the Secret after the release. */}}
{{- define "holdfast.checkPeerSecret" -}}
{{- $advice := "set cluster.secretName to a Secret whose key cluster-secret has at least 32 characters, such as the output of `openssl rand -hex 32`" -}}
{{- $name := .Values.cluster.secretName -}}
{{- if not $name -}}
  {{- fail (print "nodes need a secret to authenticate each other: " $advice) -}}
{{- end -}}
{{- with lookup "v1" "Secret" .Release.Namespace $name -}}
  {{- if lt (dig "data" "cluster-secret" "" . | b64dec | len) 32 -}}
    {{- fail (printf "the Secret %s has no valid cluster secret: %s" $name $advice) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
