# A temporary pod in which you restore a backup, while the nodes are stopped. docs/guides/backup.md has the steps.
apiVersion: v1
kind: Pod
metadata:
  name: roster-restore
spec:
  enableServiceLinks: false
  automountServiceAccountToken: false
  # As the first process of a container, `sleep` ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 8848
    runAsGroup: 8848
    fsGroup: 8848
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  containers:
  - name: restore
    image: IMAGE
    command: [sleep, infinity]
    workingDir: /var/lib/roster
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
    volumeMounts:
    - {name: data, mountPath: /var/lib/roster}
    - {name: backups, mountPath: /backups}
    - {name: encryption, mountPath: /etc/roster-encryption, readOnly: true}
  volumes:
  - name: data
    persistentVolumeClaim: {claimName: data-roster-0}
  - name: backups
    persistentVolumeClaim: {claimName: roster-backups}
  - name: encryption
    secret: {secretName: roster-encryption, optional: true, defaultMode: 0440}
