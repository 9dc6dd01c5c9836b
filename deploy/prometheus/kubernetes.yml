# Scrapes all pods of a StatefulSet called roster, ready or not. The cluster port has no metrics and is left out.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
- roster.rules.yml

scrape_configs:
- job_name: roster
  metrics_path: /metrics
  # With authentication, alerts name namespaces and services only if this user may read them (docs/guides/monitor.md).
  # basic_auth: {username: prometheus, password_file: /etc/prometheus/roster-password}
  kubernetes_sd_configs:
  - role: pod
  relabel_configs:
  - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name, __meta_kubernetes_pod_container_port_name]
    regex: roster;http
    action: keep
  # The label namespace is Roster's own.
  - source_labels: [__meta_kubernetes_namespace]
    target_label: kubernetes_namespace
  - source_labels: [__meta_kubernetes_pod_name]
    target_label: instance
