{{- include "roster.requireAllAvailable" . }}
{{- if (.Values.settings).kubernetes_namespaces }}
{{- fail "set the value bridge.namespaces instead of kubernetes_namespaces, so that the nodes get the roles" }}
{{- end }}
{{- if pick (.Values.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
{{- fail "podLabels cannot change app.kubernetes.io/name or app.kubernetes.io/instance, by which the Services find the nodes" }}
{{- end }}
{{- $onlyTls := include "roster.onlyTls" . }}
{{- $ownName := printf "localhost.%s-headless.%s" (include "roster.name" .) .Release.Namespace }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "roster.name" . }}
  labels:
    {{- include "roster.labels" . | nindent 4 }}
  annotations:
    checksum/pods: {{ include "roster.podChecksum" . }}
spec:
  serviceName: {{ include "roster.name" . }}-headless
  replicas: {{ .Values.replicas }}
  # A new cluster needs all its nodes, so all pods start at once. Updates still go one pod at a time, beginning with the last.
  podManagementPolicy: Parallel
  # A ready node may reject lists of persistent instances for up to 5 s after its start. An update waits for that before the
  # next pod.
  minReadySeconds: 10
  # Claims are kept when pods or the StatefulSet are deleted. To delete a claim empties a node: see docs/guides/members.md.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "roster.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "roster.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # Changed settings restart the nodes, one by one.
        checksum/settings: {{ include "roster.settings" . | sha256sum }}
        {{- if $onlyTls }}
        prometheus.io/scheme: https
        {{- end }}
        {{- with omit .Values.podAnnotations (ternary "prometheus.io/scheme" "" (ne $onlyTls "")) }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      # Nodes find each other by DNS, and need no variables for the Services of the namespace.
      enableServiceLinks: false
      {{- if .Values.bridge.enabled }}
      serviceAccountName: {{ include "roster.name" . }}
      {{- end }}
      automountServiceAccountToken: {{ .Values.bridge.enabled }}
      {{- if $onlyTls }}
      # Commands in the pod need a name that the certificate covers. DNS may not know the pod's own name yet, or its old address.
      hostAliases:
      - {ip: 127.0.0.1, hostnames: [{{ $ownName }}]}
      {{- end }}
      # 5 s before the signal, and up to 10 s after it.
      terminationGracePeriodSeconds: 30
      {{- with .Values.podSecurityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity:
          # If two of three nodes ran on one machine, its failure would end the majority.
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "roster.selector" . | nindent 16 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "roster.selector" . | nindent 18 }}
          {{- end }}
        {{- end }}
      topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            {{- include "roster.selector" . | nindent 12 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
      - name: roster
        image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: HEADLESS
          value: {{ include "roster.name" . }}-headless
        - name: PEERS
          value: {{ include "roster.peers" . }}
        - name: MAX_VOTERS
          value: {{ .Values.maxVoters | quote }}
        - name: ROSTER_PEER_SECRET
          valueFrom:
            secretKeyRef:
              name: {{ include "roster.authSecret" . }}
              key: peer-secret
        - name: ROSTER_PEER_PREVIOUS_SECRET
          valueFrom:
            secretKeyRef:
              name: {{ include "roster.authSecret" . }}
              key: peer-previous-secret
              optional: true
        - name: ROSTER_OIDC_CLIENT_SECRET
          valueFrom:
            secretKeyRef:
              name: {{ include "roster.authSecret" . }}
              key: oidc-client-secret
              optional: true
        # The password of the first admin, `nacos`. Commands in this container log in with it.
        - name: ROSTER_ADMIN_PASSWORD
          valueFrom:
            secretKeyRef:
              name: {{ include "roster.authSecret" . }}
              key: admin-password
        {{- if .Values.bridge.enabled }}
        - name: ROSTER_KUBERNETES_NAMESPACES
          {{- if .Values.bridge.namespaces }}
          value: {{ join "," .Values.bridge.namespaces | quote }}
          {{- else }}
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
          {{- end }}
        {{- end }}
        {{- if .Values.encryption.existingSecret }}
        - name: ROSTER_ENCRYPTION_KEY_FILE
          value: /etc/roster-encryption/encryption.keys
        {{- end }}
        {{- if $onlyTls }}
        # For commands in this container.
        - name: ROSTER_SERVER
          value: https://{{ $ownName }}:8848
        - name: ROSTER_CA
          value: /etc/roster-certificates
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        # The first pods bootstrap the cluster together, and later ones join it, beyond MAX_VOTERS as non-voters. The address
        # of a node is the name of its pod, which never changes, although the IP address does. Names and probes lead to
        # the first address of the pod. If that is IPv6, the node listens on ::, which includes IPv4.
        command: [/bin/sh, -ec]
        args:
        - |
          own=$POD_NAME.$HEADLESS:8848
          case ",$PEERS," in
            *",$own,"*) with=--peers ;;
            *) with=--join ;;
          esac
          case $POD_IP in
            *:*) host=:: ;;
            *) host=0.0.0.0 ;;
          esac
          if {{ if .Values.tls.existingSecret }}true{{ else }}[ -n "$(ls /etc/roster-certificates)" ]{{ end }}; then
            set -- --certificates /etc/roster-certificates
          fi
          if [ "$with" = --join ] && [ "${POD_NAME##*-}" -ge "$MAX_VOTERS" ]; then
            set -- "$@" --non-voter
          fi
          exec roster server --config /etc/roster/roster.toml --host "$host" --data /var/lib/roster/data \
            --advertise "$own" "$with" "$PEERS" "$@"
        ports:
        - {name: http, containerPort: 8848}
        - {name: grpc, containerPort: 9848}
        - {name: cluster, containerPort: 9849}
        # The ports open when the node has read its data. With a slow disk this may take a minute.
        startupProbe:
          httpGet:
            path: /v3/console/health/liveness
            port: http
            scheme: {{ if $onlyTls }}HTTPS{{ else }}HTTP{{ end }}
          periodSeconds: 2
          timeoutSeconds: 3
          failureThreshold: 60
        # Does not depend on other nodes, so the failure of one node does not restart the others.
        livenessProbe:
          httpGet:
            path: /v3/console/health/liveness
            port: http
            scheme: {{ if $onlyTls }}HTTPS{{ else }}HTTP{{ end }}
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
        # Fails while the node loads what the others know, and while it stops. Needs no majority.
        readinessProbe:
          httpGet:
            path: /v3/console/health/readiness
            port: http
            scheme: {{ if $onlyTls }}HTTPS{{ else }}HTTP{{ end }}
          periodSeconds: 2
          timeoutSeconds: 3
          failureThreshold: 2
        lifecycle:
          preStop:
            exec:
              # Wait until no service sends new clients here. After the signal, the node hands over the leadership, tells the
              # other nodes, and disconnects its clients.
              command: [sleep, "5"]
        resources:
          {{- toYaml .Values.resources | nindent 10 }}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        volumeMounts:
        - {name: data, mountPath: /var/lib/roster}
        - {name: settings, mountPath: /etc/roster, readOnly: true}
        - {name: certificates, mountPath: /etc/roster-certificates, readOnly: true}
        {{- if .Values.encryption.existingSecret }}
        - {name: encryption, mountPath: /etc/roster-encryption, readOnly: true}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
      {{- with .Values.encryption.existingSecret }}
      - name: encryption
        secret:
          secretName: {{ . }}
          defaultMode: 0440
      {{- end }}
      # A Secret that the values name must exist. The default one is used if it exists when a node starts.
      - name: certificates
        secret:
          secretName: {{ include "roster.tlsSecret" . }}
          optional: {{ not .Values.tls.existingSecret }}
          defaultMode: 0440
      - name: settings
        configMap:
          name: {{ include "roster.name" . }}
      {{- with .Values.extraVolumes }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
  volumeClaimTemplates:
  - metadata:
      name: data
      labels:
        {{- include "roster.selector" . | nindent 8 }}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.persistence.storageClass }}
      storageClassName: {{ . }}
      {{- end }}
      resources:
        requests:
          storage: {{ .Values.persistence.size }}
