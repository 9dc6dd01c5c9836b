# `appProtocol: tcp` keeps a service mesh such as Istio from balancing single gRPC requests. All requests of a client must use one connection.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "roster.name" . }}-headless
  labels:
    {{- include "roster.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must reach each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "roster.selector" . | nindent 4 }}
  ports:
  - {name: http, port: 8848, targetPort: http}
  - {name: grpc, port: 9848, targetPort: grpc, appProtocol: tcp}
  - {name: cluster, port: 9849, targetPort: cluster, appProtocol: tcp}
---
# Clients add 1000 to get the gRPC port, so both ports must have exactly these numbers. The cluster port is missing, because
# only nodes use it.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "roster.name" . }}
  labels:
    {{- include "roster.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "roster.selector" . | nindent 4 }}
  ports:
  - {name: http, port: 8848, targetPort: http}
  - {name: grpc, port: 9848, targetPort: grpc, appProtocol: tcp}
