{{- if .Values.bridge.enabled }}
{{- $account := include "roster.name" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  labels:
    {{- include "roster.labels" . | nindent 4 }}
{{- /* By default no namespace is named, so that the plain manifests work in any. */}}
{{- range $entry := .Values.bridge.namespaces | default (list "") }}
{{- $namespace := splitList "=" $entry | first }}
{{- $kind := ternary "ClusterRole" "Role" (eq $namespace "*") }}
{{- /* Releases in two namespaces may have the same name. */}}
{{- $name := ternary $account (printf "%s.%s" $account $.Release.Namespace) (eq $namespace "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  {{- with trimAll "*" $namespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels:
    {{- include "roster.labels" $ | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [services]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch{{ if $.Values.bridge.writeSlices }}, create, patch, delete{{ end }}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  {{- with trimAll "*" $namespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels:
    {{- include "roster.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $name }}
subjects:
- kind: ServiceAccount
  name: {{ $account }}
  {{- if $namespace }}
  namespace: {{ quote $.Release.Namespace }}
  {{- end }}
{{- end }}
{{- end }}
