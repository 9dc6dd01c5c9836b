# Alerts. critical: somebody should look now. warning: somebody should look today. The job of the nodes must be called roster.
# docs/reference/metrics.md explains the metrics, and docs/reference/alerts.md says what to do. Monitor the disk and the memory of the machines
# too: when RosterStoreBroken fires because of a full disk, it is too late.
groups:
- name: roster-nodes
  rules:
  - alert: RosterNodeUnreachable
    expr: up{job="roster"} == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} does not respond"
      description: Its clients have moved to other nodes. Persistent instances need a majority of the voters, so repair or replace this one.
  - alert: RosterNodeRestarts
    expr: changes(roster_start_time_seconds[30m]) > 2
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} was restarted {{ $value }} times in 30 min"
      description: Read the end of its log before each start, and check whether its memory limit is too low.
  - alert: RosterMemoryLimitTooLow
    # The working set swings while a node writes. Without the average, each dip would restart the wait.
    expr: avg_over_time(roster_memory_required_bytes[1m]) > roster_memory_limit_bytes
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} may run out of memory: a peak can need {{ $value | humanize1024 }}B"
      description: Its limit leaves no headroom for a burst of writes or a snapshot. Raise it on all nodes; roster doctor says how far.
  - alert: RosterNotServing
    expr: roster_phase{phase="serving"} == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has not been ready for 2 min"
      description: A starting node waits for the instances of the others for at most startup_sync_timeout. Until then it rejects clients.
  - alert: RosterOverloaded
    expr: roster_queue_delay_seconds > 0.1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has been overloaded for 2 min"
      description: roster doctor names the heaviest callers. Slow them down, or give the node more CPU.
  - alert: RosterLimitNear
    expr: roster_limit_usage_ratio >= 0.8
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "the limit {{ $labels.limit }} of {{ $labels.instance }} is at {{ $value | humanizePercentage }}"
      description: At the limit, new work is rejected. roster doctor names the largest holder, and the setting to raise.
  - alert: RosterShedsLoad
    # A burst may begin and end between two scrapes of the gauge.
    expr: sum without (budget) (rate(roster_rejected_messages_total{budget=~"node|connection"}[5m])) > 0 or rate(roster_shed_connections_total[5m]) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has been rejecting or disconnecting a caller for 10 min"
      description: The caller has reached its share of max_inflight_bytes, or the limit of one connection. See roster doctor and the log of the node.
  - alert: RosterThrottlesLogins
    expr: sum without (budget) (rate(roster_rejected_messages_total{budget="passwords"}[5m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has been throttling password checks for 10 min"
      description: Somebody may be guessing passwords. roster user denied lists the failed logins.
  - alert: RosterThrottlesDns
    expr: sum without (result) (rate(roster_dns_queries_total{result="limited"}[5m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has been throttling DNS queries for 10 min"
      description: An address sends more than max_dns_queries_per_ip. Raise the setting if it is a shared resolver.
  - alert: RosterMemberDown
    expr: max by (job) (roster_peers{state="down"}) > 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value }} members are down"
      description: roster status shows which ones. The instances of their clients expire if these do not reconnect.
  - alert: RosterMemberSuspect
    expr: roster_peers{state="suspect"} > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has seen {{ $value }} members as suspect for 5 min"
      description: The network fails in one direction, or one of the nodes hangs. The cluster port is the main port + 1001.
  - alert: RosterPeerDisconnected
    expr: roster_peer_connected == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has no stream to {{ $labels.peer }}"
      description: "Its log says why: a firewall, another peer secret, or another cluster name."
  - alert: RosterClockSkew
    expr: roster_peers_clock_skewed > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} sees {{ $value }} clocks that differ too much from its own"
      description: roster status shows which ones. Correct these clocks.
  - alert: RosterCertificateExpires
    expr: roster_certificate_expiration_timestamp_seconds - time() < 14 * 86400
    labels: {severity: warning}
    annotations:
      summary: "the certificate of {{ $labels.instance }} for {{ $labels.listener }} expires in {{ $value | humanizeDuration }}"
      description: After that clients with TLS or other nodes cannot connect. Renew its files; the node needs no restart.

- name: roster-consensus
  rules:
  - alert: RosterNoQuorum
    expr: min by (job) (roster_cluster_health{verdict="no-quorum"}) == 1
    for: 30s
    labels: {severity: critical}
    annotations:
      summary: "read-only: no quorum"
      description: Too few voters run, reach each other and can write to their disks. roster status shows which ones.
  - alert: RosterNoFailureTolerance
    expr: max by (job) (roster_failure_tolerance) == 0 and max by (job) (roster_raft_members{suffrage="voter"}) >= 3
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "the cluster cannot tolerate another node failure"
      description: Restart no healthy voter. roster status shows what to repair.
  - alert: RosterStoreStalled
    expr: avg_over_time(roster_node_health{state="store-stalled"}[2m]) > 0.5
    for: 30s
    labels: {severity: critical}
    annotations:
      summary: "the disk of {{ $labels.instance }} does not answer"
      description: The node does not vote meanwhile. Check the disk and its load.
  - alert: RosterNodeUnhealthy
    expr: roster_node_health{state="healthy"} == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has not been healthy for 5 min"
      description: Its persistent data may be old. roster status shows its state, and roster doctor says what to do.
  - alert: RosterKeyRotationFailed
    expr: roster_raft_problem{kind="old-key"} == 1
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "the store of {{ $labels.instance }} does not have the new key"
      description: Keep the old key. Free disk space for a copy of the store, and restart the node.
  - alert: RosterNoLeader
    expr: sum by (job) (roster_raft_is_leader) == 0
    for: 30s
    labels: {severity: critical}
    annotations:
      summary: there is no Raft leader
      description: Persistent instances cannot be changed, because most nodes are down or cannot reach each other. Ephemeral instances work.
  - alert: RosterStoreBroken
    expr: roster_raft_state{state="broken"} == 1
    labels: {severity: critical}
    annotations:
      summary: "the store of {{ $labels.instance }} failed"
      description: It does not take part in the Raft group until it is repaired and restarted. roster status says why.
  - alert: RosterNotAMember
    expr: roster_raft_state{state=~"waiting|removed"} == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} is not a member of the Raft group ({{ $labels.state }})"
      description: roster status says what it waits for. A new cluster needs all nodes in --peers.
  - alert: RosterBackupOld
    # The metric appears with the first scheduled backup. A node that lags may not know of the newest one.
    expr: time() - max by (job) (roster_backup_last_success_timestamp_seconds) > 26 * 3600
    labels: {severity: warning}
    annotations:
      summary: "the last good backup is {{ $value | humanizeDuration }} old"
      description: Read the log of roster-backup.service, or of the CronJob.
  - alert: RosterWritesFail
    expr: sum by (job, instance, result) (rate(roster_raft_proposals_total{result=~"unavailable|unknown|busy"}[5m])) > 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "persistent writes through {{ $labels.instance }} fail ({{ $labels.result }})"
      description: "unavailable: nothing was changed. unknown: the change may have been made. busy: there are too many writes at once."
  - alert: RosterWritesSlow
    expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(roster_raft_proposal_duration_seconds_bucket[5m]))) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "1 % of persistent writes through {{ $labels.instance }} take {{ $value | humanizeDuration }} or longer"
      description: Each write waits until a majority of the voters has it on disk. SDKs give up after 3 s.
  - alert: RosterLeaderChanges
    expr: delta(roster_raft_term[30m]) > 5
    labels: {severity: warning}
    annotations:
      summary: "{{ $value }} elections in 30 min"
      description: A disk, a processor or the network is too slow for the setting raft_election_timeout.
  - alert: RosterRaftLagging
    expr: >-
      max by (job) (roster_raft_commit_index)
      - on (job) group_right () max by (job, instance) (roster_raft_applied_index) > 1000
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has not applied {{ $value }} committed log entries"
      description: It is too slow, or cut off from the other nodes.
  - alert: RosterVotersEven
    expr: (roster_raft_members{suffrage="voter"} > 0) % 2 == 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "the Raft group has {{ $value }} voters"
      description: An even number is no safer than the odd number below it. Remove nodes that are gone for good, or promote or demote one.
  - alert: RosterDataDiverged
    expr: roster_raft_problem{kind=~"diverged|states-differ"} == 1
    labels: {severity: critical}
    annotations:
      summary: "the persistent data of {{ $labels.instance }} differs from other members'"
      description: It does not serve this data. Keep its data directory. roster doctor says what to do.
  - alert: RosterSeparateCluster
    expr: roster_raft_problem{kind=~"separate-cluster|foreign-nodes|wrong-address"} == 1
    labels: {severity: critical}
    annotations:
      summary: "peers of {{ $labels.instance }} belong to another cluster"
      description: A node was restored, recovered, moved, copied or started alone. roster doctor says what to do.
  - alert: RosterDiskNearlyFull
    expr: roster_raft_problem{kind="disk-nearly-full"} == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "the disk of {{ $labels.instance }} is nearly full"
      description: With a full disk the node stops voting until it is restarted.

- name: roster-clients
  rules:
  - alert: RosterServiceOutage
    # Each node knows only its own callers, so one node with callers is enough. Without credentials for the scrapes,
    # the labels namespace, group and service are missing: see docs/guides/monitor.md.
    expr: >-
      max by (job, namespace, group, service, reason) (sum by (job, instance, namespace, group, service, reason)
      (roster_services_with_losses{lost="all",subscribed!="false"})) > 0
    for: 30s
    labels: {severity: critical}
    annotations:
      summary: >-
        no available instance is left of {{ or $labels.service (print $value " services") }}{{ with $labels.namespace }} in {{ . }}{{ end }}
        ({{ $labels.reason }})
      description: roster service losses and the first page of the console name the callers, and a common cause.
  - alert: RosterInstancesLost
    expr: >-
      max by (job, namespace, group, service) (sum by (job, instance, namespace, group, service)
      (roster_services_with_losses{reason="failed"})) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: >-
        {{ or $labels.service (print $value " services") }}{{ with $labels.namespace }} in {{ . }}{{ end }}
        lost instances that nothing replaced for 10 min
      description: roster service losses and the first page of the console name the callers, and a common cause.
  - alert: RosterPushesSlow
    expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(roster_push_delay_seconds_bucket[5m]))) > 2
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "1 % of pushes of {{ $labels.instance }} take {{ $value | humanizeDuration }} or longer"
      description: The time from a change to the acknowledgement of a subscriber. Slow subscribers may be the reason; see RosterPushesFail too.
  - alert: RosterPushesFail
    expr: >-
      sum by (job, instance) (rate(roster_pushes_total{result=~"rejected|timed-out|oversized"}[5m]))
      > 0.05 * sum by (job, instance) (rate(roster_pushes_sent_total[5m]))
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "more than 5 % of pushes of {{ $labels.instance }} fail"
      description: They are repeated. The clients or the network to them are too slow.
  - alert: RosterListsTooLarge
    expr: roster_large_lists > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $value }} services of {{ $labels.instance }} are almost too large for their subscribers"
      description: Above its limit a client gets no more changes. The log names the services. Split them.
  - alert: RosterInstancesExpire
    expr: >-
      sum by (job) (increase(roster_expired_instances_total{to="removed"}[10m])) > 10
      and on (job) sum by (job) (increase(roster_expired_instances_total{to="removed"}[10m]))
      > 0.1 * sum by (job) (roster_heartbeat_instances)
    labels: {severity: warning}
    annotations:
      summary: "{{ $value | humanize }} instances without heartbeats were removed in 10 min"
      description: This is more than a tenth of all instances with heartbeats. Check their network, their proxy and their last release.
  - alert: RosterClientsLost
    expr: sum by (job, instance) (increase(roster_leases_expired_total[10m])) > 10
    labels: {severity: warning}
    annotations:
      summary: "{{ $value | humanize }} clients of dead nodes did not reconnect"
      description: Their instances were removed from lists. If these clients still run, they cannot reach the remaining nodes.
  - alert: RosterSyncBehind
    expr: >-
      min_over_time(roster_distro_pending[5m]) > 0
      unless on (job, instance) roster_peers{state="down"} > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has had unsent changes for other nodes for 10 min"
      description: A node that is not down is too slow, or does not acknowledge messages.
  - alert: RosterOriginStale
    expr: max by (job, origin) (roster_origin_stale) > 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.origin }} has not been heard for 2 min"
      description: Its last list stays, also with instances that have ended. roster doctor shows the reason.
  - alert: RosterFailover
    expr: max by (job, origin) (roster_failover_services) > 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "Callers use the site {{ $labels.origin }} instead of their own"
      description: This site has too few healthy instances of some services. roster site status names them.
  - alert: RosterServerErrors
    expr: >-
      sum by (job, instance) (rate(roster_http_requests_total{status="5xx",operation!="isReady"}[5m]))
      > 0.05 * sum by (job, instance) (rate(roster_http_requests_total{operation!="isReady"}[5m]))
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "more than 5 % of HTTP requests to {{ $labels.instance }} are rejected or fail"
      description: roster_http_requests_total shows which operations.
