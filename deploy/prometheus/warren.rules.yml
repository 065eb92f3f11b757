# Recording and alerting rules for Prometheus. They assume one scrape job per cluster.
# To test them: promtool test rules *.test.yml
groups:
  - name: warren-records
    rules:
      - record: job:warren_messages_published:rate1m
        expr: sum by (job) (rate(rabbitmq_global_messages_received_total[1m]))
      - record: job:warren_messages_delivered:rate1m
        expr: sum by (job) (rate(rabbitmq_global_messages_delivered_total[1m]))
      - record: job:warren_messages_ready:sum
        expr: sum by (job) (warren_queue_messages_ready)
      - record: job:warren_commit_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (job, le) (rate(warren_commit_seconds_bucket[5m])))

  # These cover every kind of problem that has no rule of its own below, including those of future releases.
  - name: warren-problems
    rules:
      - alert: WarrenFailing
        expr: >
          max by (job, kind) (warren_problems{severity="failing",
          kind!~"leaderless_shards|unavailable_queues|publishers_blocked|fenced|standby_blocks_publishers"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}: run `warren doctor`"
      - alert: WarrenDegraded
        expr: >
          max by (job, kind) (warren_problems{severity="degraded",
          kind!~"node_down|not_ready|partition|replication_lag|promotion|primary_unreachable",
          kind!~"standby_missing|standby_disconnected|standby_copying|standby_lag"}) > 0
          unless on (job, kind) warren_node_trouble
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}: run `warren doctor`"
      - alert: WarrenNeedsAttention
        expr: >
          max by (job, kind) (warren_problems{severity="warning",
          kind!~"growing_queues|unroutable_messages|upgrade_hold"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}: run `warren doctor`"
      - alert: WarrenUpgradeHoldForgotten
        expr: max by (job) (warren_problems{kind="upgrade_hold"}) > 0
        for: 7d
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has had an upgrade hold for a week"

  - name: warren-cluster
    rules:
      # No node is left to report this. A job counts as a cluster if it had Warren's metrics within the last day, which
      # covers targets that disappear. While all of its scrapes fail, its name or this alert's own history is enough.
      - alert: WarrenClusterDown
        expr: >
          (
            group by (job) (last_over_time(warren_build_info[1d]))
            or max by (job) (up) == 0
            and on (job) (up{job=~"(?i).*warren.*"} or last_over_time(ALERTS{alertname="WarrenClusterDown"}[1h]))
          )
          unless on (job) warren_build_info
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }}: all nodes are down or cannot be scraped"
      - alert: WarrenNodeDown
        expr: max by (job) (warren_nodes) > count by (job) (warren_build_info)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: a cluster node is down or cannot be scraped"
      - alert: WarrenNodeNotReady
        expr: warren_ready == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not ready: it is starting or cannot reach a majority"
      # `warren_problems` names no nodes, so this rule and WarrenReplicationLag take `instance` from a per-node metric.
      - alert: WarrenPartition
        expr: rabbitmq_partitions > 0 unless on (job) max by (job) (warren_problems{kind="partition"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is partitioned from {{ $value }} nodes"
      - alert: WarrenQueuesWithoutLeader
        expr: min by (job) (warren_problems{kind="leaderless_shards"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} shards have no leader, so their queues are unavailable"
      - alert: WarrenReplicationLag
        expr: >
          warren_replication_lag_entries > 10000
          unless on (job) max by (job) (warren_problems{kind="replication_lag"}) == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A follower of {{ $labels.instance }} is {{ $value }} log entries behind"
      - alert: WarrenSlowCommits
        expr: job:warren_commit_seconds:p99_5m > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: p99 commit latency is {{ $value }} s"

  # Both clusters report the link, so either one's Prometheus detects its loss.
  - name: warren-standby
    rules:
      - alert: WarrenStandbyLag
        expr: max by (job) (warren_problems{kind="standby_lag"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: the standby is more than 30 s behind the primary"
      - alert: WarrenStandbyBlocksPublishers
        expr: max by (job) (warren_problems{kind="standby_blocks_publishers"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }}: the standby exceeds the maximum lag, so the primary blocks publishers"
      - alert: WarrenStandbyDisconnected
        expr: max by (job) (warren_problems{kind=~"primary_unreachable|standby_disconnected"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }}: the primary and the standby are not in contact"
      - alert: WarrenStandbyCopyIncomplete
        expr: max by (job) (warren_problems{kind="standby_copying"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: the standby has had no complete copy for 30 minutes"
      - alert: WarrenStandbyMissing
        expr: max by (job) (warren_problems{kind="standby_missing"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has no standby: the former primary has not rejoined"
      - alert: WarrenClusterFenced
        expr: max by (job) (warren_problems{kind="fenced"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} is fenced and refuses clients: run `warren standby rejoin`"
      - alert: WarrenPromotionStuck
        expr: max by (job) (warren_problems{kind="promotion"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }}: a promotion has not finished, and neither cluster may be serving clients"
      # This needs a Prometheus that has the metrics of both regions. Two primaries always have different epochs. A node
      # that is not ready may report an outdated role.
      - record: instance:warren_standby_epoch:serving
        expr: >
          warren_standby_epoch
          and ignoring (pair, role) warren_standby_role{role="primary"} == 1
          and ignoring (pair) warren_ready == 1
      - alert: WarrenTwoPrimaries
        expr: >
          max by (pair) (instance:warren_standby_epoch:serving) > min by (pair) (instance:warren_standby_epoch:serving)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Both clusters of pair {{ $labels.pair }} serve clients: stop the one whose epoch is below {{ $value }}"

  - name: warren-resources
    rules:
      - alert: WarrenMemoryAlarm
        expr: rabbitmq_alarms_memory_used_watermark > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a memory alarm: publishers that depend on it are blocked"
      - alert: WarrenDiskAlarm
        expr: rabbitmq_alarms_free_disk_space_watermark > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a disk alarm: free space is below disk_free_limit"
      - alert: WarrenNodeNotWell
        expr: max by (job, node, kind) (warren_node_trouble{kind!~"low_.*"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is unhealthy ({{ $labels.kind }}): run `warren doctor`"
      - alert: WarrenDiskFullSoon
        expr: >
          predict_linear(rabbitmq_disk_space_available_bytes[1h], 24 * 3600)
          < rabbitmq_disk_space_available_limit_bytes
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is predicted to reach disk_free_limit within 24 hours"
      - alert: WarrenFilesNearLimit
        expr: rabbitmq_process_open_fds / rabbitmq_process_max_fds > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 80% of its file descriptors and may soon refuse connections"

  - name: warren-messages
    rules:
      - alert: WarrenNobodyConsumes
        expr: max by (job) (max_over_time(warren_problems{kind="growing_queues"}[4m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: the backlog is growing and there are no consumers"
      # The problem lasts for a minute after the last message. With the range, that must stay below `for`.
      - alert: WarrenUnroutableMessages
        expr: max by (job) (max_over_time(warren_problems{kind="unroutable_messages"}[3m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: publishers are sending unroutable messages"
      - alert: WarrenMessagesParked
        expr: max by (job) (max_over_time(warren_problems{kind="parked_messages"}[1m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} queues have parked messages"
      - alert: WarrenParkedMessagesEvicted
        expr: round(sum by (job) (increase(warren_parked_evictions_total{cause!="policy"}[15m]))) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} parked messages were evicted to keep publishers running"
      # `increase` drops the metric's name, so each counter needs a label that keeps its series apart from the others.
      - alert: WarrenMessagesLostByRule
        expr: >
          round(sum by (job) (
            label_replace(increase(warren_dead_letters_dropped_circle_total[15m]), "cause", "cycle", "", "")
            or label_replace(increase(warren_dead_letters_dropped_refused_total[15m]), "cause", "refused", "", "")
            or label_replace(increase(warren_dead_letters_dropped_unroutable_total[15m]), "cause", "unroutable", "", "")
            or label_replace(increase(warren_messages_dropped_undeliverable_total[15m]), "cause", "undeliverable", "", "")
            or label_replace(increase(warren_delayed_messages_dropped_unroutable_total[15m]), "cause", "delayed", "", "")
          )) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} dead letters or undeliverable messages were dropped"
      - alert: WarrenManyRedeliveries
        expr: >
          sum by (job) (rate(rabbitmq_global_messages_redelivered_total[5m]))
          > 0.5 * sum by (job) (rate(rabbitmq_global_messages_delivered_total[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: more than half of the deliveries are redeliveries"
      - alert: WarrenConnectionChurn
        expr: sum by (job) (rate(rabbitmq_connections_opened_total[5m])) > 100
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} connections are opened per second"
      # A node slows a client that guesses passwords down to one attempt in 2 to 5 s.
      - alert: WarrenFailedLogins
        expr: sum by (job) (rate(rabbitmq_auth_attempts_failed_total[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} logins fail per second"

  - name: warren-backups
    rules:
      # For daily backups. A cluster that has never made one has no such metric.
      - alert: WarrenBackupTooOld
        expr: time() - max by (job) (warren_backup_last_success_timestamp_seconds) > 26 * 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }}: the last complete backup is {{ $value | humanizeDuration }} old"
