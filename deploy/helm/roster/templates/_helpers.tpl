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
{{- range $number := until (int (min .Values.initialMembers (max 1 .Values.replicas))) -}}
{{- $all = append $all (printf "%s-%d.%s-headless:8848" $name $number $name) -}}
{{- end -}}
{{- join "," $all -}}
{{- end -}}

{{- define "roster.authSecret" -}}
{{- .Values.auth.existingSecret | default (include "roster.name" .) -}}
{{- end -}}

{{- define "roster.tlsSecret" -}}
{{- .Values.tls.existingSecret | default (printf "%s-certificates" (include "roster.name" .)) -}}
{{- end -}}

{{/* The lines of roster.toml. The values are written as JSON, which is TOML too: toToml would turn 10 into 10.0. */}}
{{- define "roster.settings" -}}
{{- range $name, $value := .Values.settings -}}
{{- if not (kindIs "invalid" $value) -}}
{{ $name }} = {{ toRawJson $value }}
{{ end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the nodes accept clients only with TLS. */}}
{{- define "roster.onlyTls" -}}
{{- if (.Values.settings).tls_client_certificate_required -}}
{{- fail "the probes of Kubernetes have no client certificate, so tls_client_certificate_required cannot be used" -}}
{{- end -}}
{{- if eq (toString (.Values.settings).tls) "only" }}true{{ end -}}
{{- end -}}

{{/* Changes when an upgrade may replace the pods. */}}
{{- define "roster.podChecksum" -}}
{{- $values := omit .Values "replicas" "service" "networkPolicy" "repairRevision" "backup" -}}
{{- list $values (include "roster.peers" .) .Chart.Version .Chart.AppVersion | toJson | sha256sum -}}
{{- end -}}

{{/* Kubernetes would delete a healthy pod while another one is down, whatever the disruption budget says. */}}
{{- define "roster.requireAllAvailable" -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "roster.name" .) -}}
{{- if and $running (ne (int .Values.repairRevision) .Release.Revision) -}}
{{- $available := int (dig "status" "availableReplicas" 0 $running) -}}
{{- $replaces := ne (dig "metadata" "annotations" "checksum/pods" "" $running) (include "roster.podChecksum" .) -}}
{{- $staying := int (min .Values.replicas $running.spec.replicas) -}}
{{- /* With fewer replicas, the last pods have left and are not available. */ -}}
{{- $ready := 0 -}}
{{- range $number := until $staying -}}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" (include "roster.name" $) $number) -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $ready = add1 $ready }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if and $replaces (lt (int (min $ready $available)) $staying) -}}
{{- fail (printf "only %d of %d nodes are available, so an update could end the majority. Repair them first. If this update is the repair, add --set repairRevision=%d" $available (int $running.spec.replicas) .Release.Revision) -}}
{{- end -}}
{{- end -}}
{{- end -}}
