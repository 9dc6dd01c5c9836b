{{- if .Values.networkPolicy.enabled }}
# Only nodes can reach the cluster port, if the network of the Kubernetes cluster supports policies.
# Egress is not limited: nodes connect to the API server, to linked sites, and to the instances that they probe.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "roster.name" . }}
  labels:
    {{- include "roster.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "roster.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
  - ports:
    - {protocol: TCP, port: http}
    - {protocol: TCP, port: grpc}
  - from:
    - podSelector:
        matchLabels:
          {{- include "roster.selector" . | nindent 10 }}
    ports:
    - {protocol: TCP, port: cluster}
{{- end }}
