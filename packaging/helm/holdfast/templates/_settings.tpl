{{/*
The values `tls`, `access` and `s3`, as settings and mounted Secrets. These values are absent after `helm upgrade --reuse-values` of a
release that predates them.
*/}}

{{- define "holdfast.secretsPath" -}}
/run/secrets/holdfast
{{- end -}}

{{/* The names of the Secrets to mount, by their directory in `holdfast.secretsPath`, as a JSON object. */}}
{{- define "holdfast.secrets" -}}
{{- $secrets := dict -}}
{{- range $section := list "tls" "access" -}}
  {{- with (index $.Values $section).secretName -}}
    {{- $_ := set $secrets $section . -}}
  {{- end -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end -}}

{{/* The variables of all nodes, as YAML. */}}
{{- define "holdfast.settings" -}}
{{- $path := include "holdfast.secretsPath" . -}}
{{- if (.Values.tls).secretName }}
HOLDFAST_TLS_CERTIFICATE: {{ $path }}/tls/tls.crt
HOLDFAST_TLS_KEY: {{ $path }}/tls/tls.key
{{- end }}
{{- if (.Values.access).secretName }}
HOLDFAST_ACCESS_RULES: {{ $path }}/access/access.toml
{{- end }}
{{- if eq (toString (.Values.access).required) "false" }}
HOLDFAST_ACCESS_REQUIRED: "false"
{{- end }}
{{- $s3 := default dict .Values.s3 }}
{{- if $s3.bucket }}
HOLDFAST_COLD_BACKEND: s3
{{- range $key, $value := omit $s3 "secretName" }}
{{- if $value }}
HOLDFAST_S3_{{ upper $key }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- else if or $s3.prefix $s3.region $s3.endpoint $s3.secretName }}
{{- fail "the values in s3 have no effect without s3.bucket" }}
{{- end }}
{{- end -}}
