# Tests for `promtool test rules`: which alerts must fire for which values, and which must not.
rule_files:
- ../../../deploy/prometheus/roster.rules.yml
evaluation_interval: 15s

tests:
# The leader changes, which takes one scrape. Later there is no leader for longer.
- interval: 15s
  input_series:
  - {series: 'roster_raft_is_leader{job="roster",instance="a"}', values: '1 1 0 0 0 0 0 0 0 0'}
  - {series: 'roster_raft_is_leader{job="roster",instance="b"}', values: '0 0 0 1 1 0 0 0 0 0'}
  alert_rule_test:
  - {eval_time: 45s, alertname: RosterNoLeader, exp_alerts: []}
  - eval_time: 135s
    alertname: RosterNoLeader
    exp_alerts:
    - exp_labels: {severity: critical, job: roster}
      exp_annotations:
        summary: there is no Raft leader
        description: Persistent instances cannot be changed, because most nodes are down or cannot reach each other. Ephemeral instances work.

# Only node a is cut off. Later no node has a quorum.
- interval: 1m
  input_series:
  - {series: 'roster_cluster_health{job="roster",instance="a",verdict="no-quorum"}', values: '1x9'}
  - {series: 'roster_cluster_health{job="roster",instance="b",verdict="no-quorum"}', values: '0x4 1x4'}
  alert_rule_test:
  - {eval_time: 4m, alertname: RosterNoQuorum, exp_alerts: []}
  - eval_time: 7m
    alertname: RosterNoQuorum
    exp_alerts:
    - exp_labels: {severity: critical, job: roster}
      exp_annotations:
        summary: "read-only: no quorum"
        description: Too few voters run, reach each other and can write to their disks. roster status shows which ones.

# A single node has no voter to spare, which is no news. Three voters should have one.
- interval: 1m
  input_series:
  - {series: 'roster_failure_tolerance{job="roster",instance="a"}', values: '0x30'}
  - {series: 'roster_raft_members{job="roster",instance="a",suffrage="voter"}', values: '1x14 3x15'}
  alert_rule_test:
  - {eval_time: 14m, alertname: RosterNoFailureTolerance, exp_alerts: []}
  - eval_time: 27m
    alertname: RosterNoFailureTolerance
    exp_alerts:
    - exp_labels: {severity: warning, job: roster}
      exp_annotations:
        summary: "the cluster cannot tolerate another node failure"
        description: Restart no healthy voter. roster status shows what to repair.

# One slow sync, and later a disk that hangs.
- interval: 1m
  input_series:
  - {series: 'roster_node_health{job="roster",instance="a",state="store-stalled"}', values: '0 0 1 0 0 1x5'}
  alert_rule_test:
  - {eval_time: 2m45s, alertname: RosterStoreStalled, exp_alerts: []}
  - eval_time: 8m
    alertname: RosterStoreStalled
    exp_alerts:
    - exp_labels: {severity: critical, job: roster, instance: a, state: store-stalled}
      exp_annotations:
        summary: "the disk of a does not answer"
        description: The node does not vote meanwhile. Check the disk and its load.

# Node a is restarted once, as for an upgrade. Node b is restarted again and again.
- interval: 1m
  input_series:
  - {series: 'roster_start_time_seconds{job="roster",instance="a"}', values: '100x5 400x5'}
  - {series: 'roster_start_time_seconds{job="roster",instance="b"}', values: '100 100 200 200 300 300 400 400 500 500 500'}
  alert_rule_test:
  - eval_time: 10m
    alertname: RosterNodeRestarts
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: b}
      exp_annotations:
        summary: b was restarted 4 times in 30 min
        description: Read the end of its log before each start, and check whether its memory limit is too low.

# All have 128 MiB. Node a swings between 120 and 168 MiB, until its limit is raised. Node b has one
# short peak, and node c just enough room.
- interval: 25s
  input_series:
  - series: 'roster_memory_limit_bytes{job="roster",instance="a"}'
    values: '134217728x6 268435456x2'
  - series: 'roster_memory_required_bytes{job="roster",instance="a"}'
    values: '176160768 125829120 176160768 125829120 176160768 125829120 176160768x3'
  - series: 'roster_memory_limit_bytes{job="roster",instance="b"}'
    values: '134217728x9'
  - series: 'roster_memory_required_bytes{job="roster",instance="b"}'
    values: '94371840x3 157286400 94371840x4'
  - series: 'roster_memory_limit_bytes{job="roster",instance="c"}'
    values: '134217728x9'
  - series: 'roster_memory_required_bytes{job="roster",instance="c"}'
    values: '134217728x9'
  alert_rule_test:
  - eval_time: 2m
    alertname: RosterMemoryLimitTooLow
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: a}
      exp_annotations:
        summary: "a may run out of memory: a peak can need 144MiB"
        description: Its limit leaves no headroom for a burst of writes or a snapshot. Raise it on all nodes; roster doctor says how far.
  - {eval_time: 3m, alertname: RosterMemoryLimitTooLow, exp_alerts: []}

# Node a stays at a limit, and node b has one burst.
- interval: 1m
  input_series:
  - {series: 'roster_limit_usage_ratio{job="roster",instance="a",limit="stream-memory"}', values: '0.9x15'}
  - {series: 'roster_limit_usage_ratio{job="roster",instance="b",limit="request-memory"}', values: '0 1 1 0x12'}
  - {series: 'roster_rejected_messages_total{job="roster",instance="a",budget="connection"}', values: '0+5x15'}
  - {series: 'roster_rejected_messages_total{job="roster",instance="c",budget="passwords"}', values: '0+5x15'}
  - {series: 'roster_dns_queries_total{job="roster",instance="c",result="limited"}', values: '0+5x15'}
  - {series: 'roster_shed_connections_total{job="roster",instance="b"}', values: '0 50 99x13'}
  alert_rule_test:
  - eval_time: 6m
    alertname: RosterLimitNear
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: a, limit: stream-memory}
      exp_annotations:
        summary: the limit stream-memory of a is at 90%
        description: At the limit, new work is rejected. roster doctor names the largest holder, and the setting to raise.
  - eval_time: 12m
    alertname: RosterShedsLoad
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: a}
      exp_annotations:
        summary: a has been rejecting or disconnecting a caller for 10 min
        description: The caller has reached its share of max_inflight_bytes, or the limit of one connection. See roster doctor and the log of the node.
  - eval_time: 12m
    alertname: RosterThrottlesLogins
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: c}
      exp_annotations:
        summary: c has been throttling password checks for 10 min
        description: Somebody may be guessing passwords. roster user denied lists the failed logins.
  - eval_time: 12m
    alertname: RosterThrottlesDns
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: c}
      exp_annotations:
        summary: c has been throttling DNS queries for 10 min
        description: An address sends more than max_dns_queries_per_ip. Raise the setting if it is a shared resolver.

# One node has found that its data differs.
- interval: 1m
  input_series:
  - {series: 'roster_raft_problem{job="roster",instance="a",kind="diverged"}', values: '1x15'}
  - {series: 'roster_raft_problem{job="roster",instance="b",kind="diverged"}', values: '0x15'}
  - {series: 'roster_raft_problem{job="roster",instance="b",kind="quarantine"}', values: '1x15'}
  alert_rule_test:
  - eval_time: 15m
    alertname: RosterDataDiverged
    exp_alerts:
    - exp_labels: {severity: critical, job: roster, instance: a, kind: diverged}
      exp_annotations:
        summary: the persistent data of a differs from other members'
        description: It does not serve this data. Keep its data directory. roster doctor says what to do.

# One of three nodes is behind.
- interval: 1m
  input_series:
  - {series: 'roster_raft_commit_index{job="roster",instance="a"}', values: '5000x10'}
  - {series: 'roster_raft_applied_index{job="roster",instance="a"}', values: '5000x10'}
  - {series: 'roster_raft_commit_index{job="roster",instance="b"}', values: '20x10'}
  - {series: 'roster_raft_applied_index{job="roster",instance="b"}', values: '20x10'}
  alert_rule_test:
  - eval_time: 10m
    alertname: RosterRaftLagging
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: b}
      exp_annotations:
        summary: b has not applied 4980 committed log entries
        description: It is too slow, or cut off from the other nodes.

# Changes that wait for a node that is down do not count.
- interval: 1m
  input_series:
  - {series: 'roster_distro_pending{job="roster",instance="a"}', values: '9x20'}
  - {series: 'roster_peers{job="roster",instance="a",state="down"}', values: '1x20'}
  - {series: 'roster_distro_pending{job="roster",instance="b"}', values: '9x20'}
  - {series: 'roster_peers{job="roster",instance="b",state="down"}', values: '0x20'}
  alert_rule_test:
  - eval_time: 20m
    alertname: RosterSyncBehind
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: b}
      exp_annotations:
        summary: b has had unsent changes for other nodes for 10 min
        description: A node that is not down is too slow, or does not acknowledge messages.

# Each outage is one alert, whichever nodes know of callers. A service without callers is none, and neither is a short gap. The alert
# ends when its series disappears.
- interval: 15s
  input_series:
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="true",reason="failed",namespace="prod",group="g",service="orders"}'
    values: '1x7 stale'
  - series: 'roster_services_with_losses{job="roster",instance="b",lost="all",subscribed="true",reason="failed",namespace="prod",group="g",service="orders"}'
    values: '1x7 stale'
  - series: 'roster_services_with_losses{job="roster",instance="c",lost="all",subscribed="false",reason="failed",namespace="prod",group="g",service="orders"}'
    values: '1x7 stale'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="true",reason="stopped",namespace="dev",group="g",service="orders"}'
    values: '1x7 stale'
  - series: 'roster_services_with_losses{job="roster",instance="b",lost="all",subscribed="unknown",reason="failed",namespace="prod",group="g",service="mail"}'
    values: '1x7 stale'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="false",reason="stopped",namespace="prod",group="g",service="job"}'
    values: '1x12'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="true",reason="disabled",namespace="prod",group="g",service="stock"}'
    values: '_x3 1 1 stale'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="true",reason="disabled"}'
    values: '0x12'
  alert_rule_test:
  - {eval_time: 15s, alertname: RosterServiceOutage, exp_alerts: []}
  - eval_time: 75s
    alertname: RosterServiceOutage
    exp_alerts:
    - exp_labels: {severity: critical, job: roster, namespace: prod, group: g, service: orders, reason: failed}
      exp_annotations:
        summary: no available instance is left of orders in prod (failed)
        description: roster service losses and the first page of the console name the callers, and a common cause.
    - exp_labels: {severity: critical, job: roster, namespace: dev, group: g, service: orders, reason: stopped}
      exp_annotations:
        summary: no available instance is left of orders in dev (stopped)
        description: roster service losses and the first page of the console name the callers, and a common cause.
    - exp_labels: {severity: critical, job: roster, namespace: prod, group: g, service: mail, reason: failed}
      exp_annotations:
        summary: no available instance is left of mail in prod (failed)
        description: roster service losses and the first page of the console name the callers, and a common cause.
  - {eval_time: 135s, alertname: RosterServiceOutage, exp_alerts: []}

# Outages beyond the limit of names, and those that the scraper may not read, are counted.
- interval: 1m
  input_series:
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="true",reason="failed",namespace="prod"}'
    values: '30x3'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="true",reason="failed"}'
    values: '2x3'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="unknown",reason="failed"}'
    values: '1x3'
  - series: 'roster_services_with_losses{job="roster",instance="b",lost="all",subscribed="true",reason="failed"}'
    values: '2x3'
  alert_rule_test:
  - eval_time: 2m
    alertname: RosterServiceOutage
    exp_alerts:
    - exp_labels: {severity: critical, job: roster, namespace: prod, reason: failed}
      exp_annotations:
        summary: no available instance is left of 30 services in prod (failed)
        description: roster service losses and the first page of the console name the callers, and a common cause.
    - exp_labels: {severity: critical, job: roster, reason: failed}
      exp_annotations:
        summary: no available instance is left of 3 services (failed)
        description: roster service losses and the first page of the console name the callers, and a common cause.

# Two short losses that follow each other are no alert. A loss goes on while the callers move between nodes. A crash without callers
# counts, and a deregistration does not.
- interval: 1m
  input_series:
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="some",subscribed="true",reason="failed",namespace="prod",group="g",service="first"}'
    values: '1x6 stale'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="some",subscribed="true",reason="failed",namespace="prod",group="g",service="second"}'
    values: '_x6 1x6 stale'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="some",subscribed="true",reason="failed",namespace="prod",group="g",service="search"}'
    values: '1x4 stale'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="some",subscribed="false",reason="failed",namespace="prod",group="g",service="search"}'
    values: '_x5 1x10'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="false",reason="failed",namespace="prod",group="g",service="gateway"}'
    values: '1x15'
  - series: 'roster_services_with_losses{job="roster",instance="a",lost="all",subscribed="false",reason="stopped",namespace="prod",group="g",service="job"}'
    values: '1x15'
  alert_rule_test:
  - {eval_time: 9m, alertname: RosterInstancesLost, exp_alerts: []}
  - eval_time: 11m
    alertname: RosterInstancesLost
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, namespace: prod, group: g, service: search}
      exp_annotations:
        summary: search in prod lost instances that nothing replaced for 10 min
        description: roster service losses and the first page of the console name the callers, and a common cause.
    - exp_labels: {severity: warning, job: roster, namespace: prod, group: g, service: gateway}
      exp_annotations:
        summary: gateway in prod lost instances that nothing replaced for 10 min
        description: roster service losses and the first page of the console name the callers, and a common cause.

# A short break is no alert. A long one is, also if another node takes the origin over meanwhile.
- interval: 1m
  input_series:
  - {series: 'roster_origin_stale{job="roster",instance="a",origin="kubernetes"}', values: '0 1 0 0 1 1 0 0 0'}
  - {series: 'roster_origin_stale{job="roster",instance="b",origin="kubernetes"}', values: '_ _ _ _ _ _ 1 1 0'}
  - {series: 'roster_origin_stale{job="roster",instance="b",origin="west"}', values: '0x8'}
  alert_rule_test:
  - {eval_time: 1m, alertname: RosterOriginStale, exp_alerts: []}
  - eval_time: 6m
    alertname: RosterOriginStale
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, origin: kubernetes}
      exp_annotations:
        summary: kubernetes has not been heard for 2 min
        description: Its last list stays, also with instances that have ended. roster doctor shows the reason.
  - {eval_time: 8m, alertname: RosterOriginStale, exp_alerts: []}

# Node b lags, and knows only an old backup. Then the backups stop. The clock of a test starts at 0.
- interval: 1m
  input_series:
  - {series: 'roster_backup_last_success_timestamp_seconds{job="roster",instance="a"}', values: '-93300x9'}
  - {series: 'roster_backup_last_success_timestamp_seconds{job="roster",instance="b"}', values: '-200000x9'}
  alert_rule_test:
  - {eval_time: 3m, alertname: RosterBackupOld, exp_alerts: []}
  - eval_time: 8m
    alertname: RosterBackupOld
    exp_alerts:
    - exp_labels: {severity: warning, job: roster}
      exp_annotations:
        summary: the last good backup is 1d 2h 3m 0s old
        description: Read the log of roster-backup.service, or of the CronJob.

# Each node sends 100 pushes a minute. Of those of node a 6 fail, and of those of node b 4.
- interval: 1m
  input_series:
  - {series: 'roster_pushes_sent_total{job="roster",instance="a"}', values: '0+100x15'}
  - {series: 'roster_pushes_total{job="roster",instance="a",result="acked"}', values: '0+94x15'}
  - {series: 'roster_pushes_total{job="roster",instance="a",result="timed-out"}', values: '0+6x15'}
  - {series: 'roster_pushes_sent_total{job="roster",instance="b"}', values: '0+100x15'}
  - {series: 'roster_pushes_total{job="roster",instance="b",result="acked"}', values: '0+96x15'}
  - {series: 'roster_pushes_total{job="roster",instance="b",result="timed-out"}', values: '0+4x15'}
  alert_rule_test:
  - eval_time: 15m
    alertname: RosterPushesFail
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: a}
      exp_annotations:
        summary: more than 5 % of pushes of a fail
        description: They are repeated. The clients or the network to them are too slow.

# The certificate for clients has 10 days left, and that for nodes 20.
- interval: 1m
  input_series:
  - {series: 'roster_certificate_expiration_timestamp_seconds{job="roster",instance="a",listener="clients"}', values: '864060x1'}
  - {series: 'roster_certificate_expiration_timestamp_seconds{job="roster",instance="a",listener="nodes"}', values: '1728060x1'}
  alert_rule_test:
  - eval_time: 1m
    alertname: RosterCertificateExpires
    exp_alerts:
    - exp_labels: {severity: warning, job: roster, instance: a, listener: clients}
      exp_annotations:
        summary: the certificate of a for clients expires in 10d 0h 0m 0s
        description: After that clients with TLS or other nodes cannot connect. Renew its files; the node needs no restart.
