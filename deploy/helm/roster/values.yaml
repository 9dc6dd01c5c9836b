# ../../kubernetes.yaml is generated from these defaults. After a change, run `make manifests`.

# Number of nodes. Up to maxVoters, use an odd number. Additional nodes join by themselves. Before you reduce the number, let
# the last nodes leave (docs/guides/members.md).
replicas: 3
# The first so many pods vote, and all later ones join as non-voters. Use 3 or 5. It does not change pods that have joined.
maxVoters: 5
# Number of nodes that bootstrap the cluster together at the first start, or all if there are fewer. Do not change it later.
initialMembers: 3
# An upgrade that replaces pods is rejected while a node is not available. For an upgrade that repairs the node, set this to the
# number in the error. It does not count for later upgrades.
repairRevision: 0

image:
  repository: roster
  # If empty, the version of the chart's binary.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Settings of all nodes, by their names in roster.toml (docs/reference/settings.md). Put "on" and "off" in quotes.
settings:
  log_format: json

auth:
  # Name of a secret with the keys peer-secret and admin-password. If empty, the name of the release. The pods wait until it exists.
  existingSecret: ""
tls:
  # Name of a secret with the certificates: tls.crt, tls.key and ca.crt, or the files of `roster cert create`. The pods wait until it
  # exists. If empty, the name of the release and -certificates, which is used only if it exists.
  existingSecret: ""
encryption:
  # Name of a secret with the key encryption.keys. It turns on the encryption of stored data (docs/guides/encryption.md).
  existingSecret: ""

# The bridge to Services with the label roster/bridge=true (docs/guides/kubernetes-services.md).
bridge:
  enabled: true
  # If empty, the namespace of the release. ["*"] for all. Each reaches the namespace of Roster with its name, or those that it
  # is mapped to, as in "pay=prod+test".
  namespaces: []
  # Lets Roster write the EndpointSlices of Services without a selector. The admin of a namespace cannot grant this.
  writeSlices: false

service:
  type: ClusterIP
  annotations: {}

# required, or preferred if several nodes may run on one machine.
antiAffinity: required
# Further rules for the pods of the nodes. Only a podAntiAffinity replaces the rule above. Backups follow the nodeAffinity too.
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

# For the nodes and the backups. If the platform assigns the ids, as OpenShift does, set runAsUser, runAsGroup and fsGroup to
# null. Make the same changes in ../../kubernetes-restore.yaml.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 8848
  runAsGroup: 8848
  fsGroup: 8848
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Additions to the pods of the nodes, in the syntax of Kubernetes. For example, mount the file that oidc_ca_file names.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
podLabels: {}

# A job that follows these annotations has no login. For alerts that name namespaces and services, add
# `public_metric_names: true` to the settings, and give the job `honor_labels: true`. See docs/guides/monitor.md.
podAnnotations:
  prometheus.io/scrape: "true"
  prometheus.io/port: "8848"
  prometheus.io/path: /metrics

# An idle node needs 36 MiB, an instance 0.4 to 1.4 kB, a connection 31 kB, and encoded lists up to 64 MiB. There is no CPU
# limit, because a throttled leader loses the leadership.
resources:
  requests:
    cpu: 250m
    memory: 256Mi
  limits:
    memory: 1Gi

persistence:
  size: 2Gi
  # If empty, the default class of the Kubernetes cluster.
  storageClass: ""

networkPolicy:
  enabled: true

# A CronJob that writes backups to a claim of their own (docs/guides/backup.md).
backup:
  enabled: false
  schedule: "17 3 * * *"
  # The number of backups that are kept.
  keep: 14
  persistence:
    size: 5Gi
    # If empty, the default class of the Kubernetes cluster.
    storageClass: ""
