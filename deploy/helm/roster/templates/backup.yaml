{{- if (.Values.backup).enabled }}
{{- $name := include "roster.name" . }}
{{- $onlyTls := include "roster.onlyTls" . }}
{{- /* With --reuse-values, a release of an older chart has only the values that were set. */}}
{{- $storage := .Values.backup.storage | default dict }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  annotations:
    # The backups outlive the release.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with $storage.className }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $storage.size | default "5Gi" }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels:
    {{- include "roster.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | default "17 3 * * *" | quote }}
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
          securityContext:
            runAsNonRoot: true
            runAsUser: 8848
            runAsGroup: 8848
            fsGroup: 8848
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          {{- with pick .Values "nodeSelector" "tolerations" "imagePullSecrets" }}
          {{- toYaml . | nindent 10 }}
          {{- end }}
          containers:
          - name: backup
            image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
            imagePullPolicy: {{ .Values.image.pullPolicy }}
            args: [cluster, backup, /backups, --keep, {{ .Values.backup.keep | default 14 | quote }}]
            env:
            - name: ROSTER_SERVER
              value: {{ if $onlyTls }}https://{{ end }}{{ $name }}.{{ .Release.Namespace }}:8848
            - name: ROSTER_ADMIN_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ .Values.secret | default $name }}
                  key: admin-password
            {{- if $onlyTls }}
            - name: ROSTER_CA
              value: /etc/roster-certificates/ca.pem
            {{- end }}
            {{- if .Values.encryptionKeys }}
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
            {{- if .Values.encryptionKeys }}
            - {name: encryption, mountPath: /etc/roster-encryption, readOnly: true}
            {{- end }}
          volumes:
          {{- with .Values.encryptionKeys }}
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
              secretName: {{ .Values.certificates | default (printf "%s-certificates" $name) }}
              items:
              - {key: ca.pem, path: ca.pem}
          {{- end }}
{{- end }}
