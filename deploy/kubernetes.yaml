# Generated from helm/roster by `make manifests`. Do not edit. The chart has the explanations.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: roster
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: roster
      app.kubernetes.io/instance: roster
  policyTypes: [Ingress]
  ingress:
  - ports:
    - {protocol: TCP, port: http}
    - {protocol: TCP, port: grpc}
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: roster
          app.kubernetes.io/instance: roster
    ports:
    - {protocol: TCP, port: cluster}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: roster
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: roster
      app.kubernetes.io/instance: roster
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: roster
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: roster
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
data:
  roster.toml: |
    log_format = "json"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: roster
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
rules:
- apiGroups: [""]
  resources: [services]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: roster
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: roster
subjects:
- kind: ServiceAccount
  name: roster
---
apiVersion: v1
kind: Service
metadata:
  name: roster-headless
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
  ports:
  - {name: http, port: 8848, targetPort: http}
  - {name: grpc, port: 9848, targetPort: grpc, appProtocol: tcp}
  - {name: cluster, port: 9849, targetPort: cluster, appProtocol: tcp}
---
apiVersion: v1
kind: Service
metadata:
  name: roster
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
  ports:
  - {name: http, port: 8848, targetPort: http}
  - {name: grpc, port: 9848, targetPort: grpc, appProtocol: tcp}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: roster
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
spec:
  serviceName: roster-headless
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: roster
      app.kubernetes.io/instance: roster
  template:
    metadata:
      labels:
        app.kubernetes.io/name: roster
        app.kubernetes.io/instance: roster
      annotations:
        prometheus.io/path: /metrics
        prometheus.io/port: "8848"
        prometheus.io/scrape: "true"
    spec:
      enableServiceLinks: false
      serviceAccountName: roster
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 8848
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 8848
        runAsNonRoot: true
        runAsUser: 8848
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                app.kubernetes.io/name: roster
                app.kubernetes.io/instance: roster
      topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: roster
            app.kubernetes.io/instance: roster
      containers:
      - name: roster
        image: roster:1.0.0-rc.4
        imagePullPolicy: IfNotPresent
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
          value: roster-headless
        - name: PEERS
          value: roster-0.roster-headless:8848,roster-1.roster-headless:8848,roster-2.roster-headless:8848
        - name: MAX_VOTERS
          value: "5"
        - name: ROSTER_PEER_SECRET
          valueFrom:
            secretKeyRef:
              name: roster
              key: peer-secret
        - name: ROSTER_PEER_PREVIOUS_SECRET
          valueFrom:
            secretKeyRef:
              name: roster
              key: peer-previous-secret
              optional: true
        - name: ROSTER_OIDC_CLIENT_SECRET
          valueFrom:
            secretKeyRef:
              name: roster
              key: oidc-client-secret
              optional: true
        - name: ROSTER_ADMIN_PASSWORD
          valueFrom:
            secretKeyRef:
              name: roster
              key: admin-password
        - name: ROSTER_KUBERNETES_NAMESPACES
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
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
          if [ -n "$(ls /etc/roster-certificates)" ]; then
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
        startupProbe:
          httpGet:
            path: /v3/console/health/liveness
            port: http
            scheme: HTTP
          periodSeconds: 2
          timeoutSeconds: 3
          failureThreshold: 60
        livenessProbe:
          httpGet:
            path: /v3/console/health/liveness
            port: http
            scheme: HTTP
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
        readinessProbe:
          httpGet:
            path: /v3/console/health/readiness
            port: http
            scheme: HTTP
          periodSeconds: 2
          timeoutSeconds: 3
          failureThreshold: 2
        lifecycle:
          preStop:
            exec:
              command: [sleep, "5"]
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 250m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        volumeMounts:
        - {name: data, mountPath: /var/lib/roster}
        - {name: settings, mountPath: /etc/roster, readOnly: true}
        - {name: certificates, mountPath: /etc/roster-certificates, readOnly: true}
      volumes:
      - name: certificates
        secret:
          secretName: roster-certificates
          optional: true
          defaultMode: 0440
      - name: settings
        configMap:
          name: roster
  volumeClaimTemplates:
  - metadata:
      name: data
      labels:
        app.kubernetes.io/name: roster
        app.kubernetes.io/instance: roster
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests:
          storage: 2Gi
