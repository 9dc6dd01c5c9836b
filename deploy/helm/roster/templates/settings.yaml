apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "roster.name" . }}
  labels:
    {{- include "roster.labels" . | nindent 4 }}
data:
  roster.toml: |
    {{- include "roster.settings" . | trim | nindent 4 }}
