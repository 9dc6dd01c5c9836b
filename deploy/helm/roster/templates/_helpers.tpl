{{/* The name of all objects. */}}
{{- define "roster.name" -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "roster.selector" -}}
app.kubernetes.io/name: roster
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "roster.labels" -}}
{{ include "roster.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{- define "roster.peers" -}}
{{- $name := include "roster.name" . -}}
{{- $all := list -}}
{{- range $number := until (int .Values.initialMembers) -}}
{{- $all = append $all (printf "%s-%d.%s-headless:8848" $name $number $name) -}}
{{- end -}}
{{- join "," $all -}}
{{- end -}}
