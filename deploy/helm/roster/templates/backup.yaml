{{- if .Values.backup.enabled }}
{{- $name := include "roster.name" . }}
{{- $onlyTls := include "roster.onlyTls" . }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  annotations:
    # The backups outlive the release.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.persistence.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.persistence.size }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels:
    {{- include "roster.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels:
            # Not the name of the nodes, or the Services would send clients to this pod.
            app.kubernetes.io/name: roster-backup
            app.kubernetes.io/instance: {{ .Release.Name }}
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          automountServiceAccountToken: false
          {{- with .Values.podSecurityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with (.Values.affinity).nodeAffinity }}
          affinity:
            nodeAffinity:
              {{- toYaml . | nindent 14 }}
          {{- end }}
          {{- with pick .Values "nodeSelector" "tolerations" "imagePullSecrets" }}
          {{- toYaml . | nindent 10 }}
          {{- end }}
          containers:
          - name: backup
            image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
            imagePullPolicy: {{ .Values.image.pullPolicy }}
            args: [backup, create, /backups, --keep, {{ .Values.backup.keep | quote }}]
            env:
            - name: ROSTER_SERVER
              value: {{ if $onlyTls }}https://{{ end }}{{ $name }}.{{ .Release.Namespace }}:8848
            - name: ROSTER_ADMIN_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "roster.authSecret" . }}
                  key: admin-password
            {{- if $onlyTls }}
            - name: ROSTER_CA
              value: /etc/roster-certificates
            {{- end }}
            {{- if .Values.encryption.existingSecret }}
            - name: ROSTER_ENCRYPTION_KEY_FILE
              value: /etc/roster-encryption/encryption.keys
            {{- end }}
            # Checking a backup takes as much memory as a node needs for its persistent data.
            resources:
              {{- toYaml .Values.resources | nindent 14 }}
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop: [ALL]
            volumeMounts:
            - {name: backups, mountPath: /backups}
            {{- if $onlyTls }}
            - {name: ca, mountPath: /etc/roster-certificates, readOnly: true}
            {{- end }}
            {{- if .Values.encryption.existingSecret }}
            - {name: encryption, mountPath: /etc/roster-encryption, readOnly: true}
            {{- end }}
          volumes:
          {{- with .Values.encryption.existingSecret }}
          - name: encryption
            secret:
              secretName: {{ . }}
              defaultMode: 0440
          {{- end }}
          - name: backups
            persistentVolumeClaim:
              claimName: {{ $name }}-backups
          {{- if $onlyTls }}
          - name: ca
            secret:
              secretName: {{ include "roster.tlsSecret" . }}
              # The Secret has one of the two.
              optional: true
              items:
              - {key: ca.pem, path: ca.pem}
              - {key: ca.crt, path: ca.crt}
          {{- end }}
{{- end }}
