# Scrapes three nodes and uses the rules beside this file. Replace the addresses with those of your nodes.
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
  static_configs:
  - targets: ["192.0.2.11:8848", "192.0.2.12:8848", "192.0.2.13:8848"]
