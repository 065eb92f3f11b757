# promtool test rules warren.test.yml
rule_files: [warren.rules.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster is no alert
    interval: 1m
    input_series:
      - series: 'warren_problems{job="w", kind="growing_queues", severity="warning"}'
        values: "0x60"
      - series: 'warren_build_info{job="w", instance="a"}'
        values: "1x60"
      - series: 'warren_nodes{job="w", instance="a"}'
        values: "1x60"
      - series: 'warren_ready{job="w", instance="a"}'
        values: "1x60"
      - series: 'warren_problems{job="w", kind="partition", severity="degraded"}'
        values: "0x60"
      - series: 'warren_problems{job="w", kind="leaderless_shards", severity="failing"}'
        values: "0x60"
      - series: 'rabbitmq_disk_space_available_bytes{job="w", instance="a"}'
        values: "9e9x60"
      - series: 'rabbitmq_disk_space_available_limit_bytes{job="w", instance="a"}'
        values: "5e7x60"
      - series: 'rabbitmq_global_messages_received_total{job="w", instance="a"}'
        values: "0+60x60"
    alert_rule_test:
      - { eval_time: 50m, alertname: WarrenClusterDown }
      - { eval_time: 50m, alertname: WarrenNodeDown }
      - { eval_time: 50m, alertname: WarrenNodeNotReady }
      - { eval_time: 50m, alertname: WarrenPartition }
      - { eval_time: 50m, alertname: WarrenQueuesWithoutLeader }
      - { eval_time: 50m, alertname: WarrenNobodyConsumes }
      - { eval_time: 50m, alertname: WarrenDiskFullSoon }
    promql_expr_test:
      - expr: job:warren_messages_published:rate1m
        eval_time: 50m
        exp_samples:
          - labels: 'job:warren_messages_published:rate1m{job="w"}'
            value: 1

  - name: a node that is gone, a cut link, queues without a leader
    interval: 1m
    input_series:
      - series: 'warren_build_info{job="w", instance="a"}'
        values: "1x20"
      - series: 'warren_build_info{job="w", instance="b"}'
        values: "1x5 stale"
      - series: 'warren_nodes{job="w", instance="a"}'
        values: "2x20"
      - series: 'warren_problems{job="w", kind="partition", severity="degraded"}'
        values: "0x5 1x15"
      - series: 'rabbitmq_partitions{job="w", instance="a"}'
        values: "0x5 1x15"
      - series: 'warren_problems{job="w", kind="leaderless_shards", severity="failing"}'
        values: "0x5 3x15"
    alert_rule_test:
      - { eval_time: 5m, alertname: WarrenNodeDown }
      - eval_time: 15m
        alertname: WarrenNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: a cluster node is down or cannot be scraped" }
      - eval_time: 15m
        alertname: WarrenPartition
        exp_alerts:
          - exp_labels: { severity: critical, job: w, instance: a }
            exp_annotations: { summary: "a is partitioned from 1 nodes" }
      - eval_time: 15m
        alertname: WarrenQueuesWithoutLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: w }
            exp_annotations: { summary: "w: 3 shards have no leader, so their queues are unavailable" }

  - name: a total outage alerts whether the targets fail, disappear or were never up
    interval: 1m
    input_series:
      - series: 'warren_build_info{job="failed", instance="a"}'
        values: "1x5 stale _x13 1x10"
      - series: 'up{job="failed", instance="a"}'
        values: "1x5 0x13 1x10"
      - series: 'warren_build_info{job="gone", instance="a"}'
        values: "1x5 stale _x13 1x10"
      - series: 'up{job="warren-east", instance="a"}'
        values: "0x19 1x10"
      - series: 'up{job="database", instance="a"}'
        values: "0x30"
    alert_rule_test:
      - eval_time: 15m
        alertname: WarrenClusterDown
        exp_alerts:
          - exp_labels: { severity: critical, job: failed }
            exp_annotations: { summary: "failed: all nodes are down or cannot be scraped" }
          - exp_labels: { severity: critical, job: gone }
            exp_annotations: { summary: "gone: all nodes are down or cannot be scraped" }
          - exp_labels: { severity: critical, job: warren-east }
            exp_annotations: { summary: "warren-east: all nodes are down or cannot be scraped" }
      - { eval_time: 25m, alertname: WarrenClusterDown }

  - name: resources that run out
    interval: 1m
    input_series:
      - series: 'rabbitmq_disk_space_available_bytes{job="w", instance="a"}'
        values: "9e9-5e7x120"
      - series: 'rabbitmq_disk_space_available_limit_bytes{job="w", instance="a"}'
        values: "5e7x120"
      - series: 'rabbitmq_process_open_fds{job="w", instance="a"}'
        values: "900x120"
      - series: 'rabbitmq_process_max_fds{job="w", instance="a"}'
        values: "1000x120"
      - series: 'rabbitmq_alarms_memory_used_watermark{job="w", instance="a"}'
        values: "1x120"
      - series: 'warren_node_trouble{job="w", instance="a", node="b", kind="slow_disk"}'
        values: "1x120"
    alert_rule_test:
      - eval_time: 100m
        alertname: WarrenNodeNotWell
        exp_alerts:
          - exp_labels: { severity: warning, job: w, node: b, kind: slow_disk }
            exp_annotations: { summary: "b is unhealthy (slow_disk): run `warren doctor`" }
      - eval_time: 100m
        alertname: WarrenDiskFullSoon
        exp_alerts:
          - exp_labels: { severity: warning, job: w, instance: a }
            exp_annotations: { summary: "a is predicted to reach disk_free_limit within 24 hours" }
      - eval_time: 100m
        alertname: WarrenFilesNearLimit
        exp_alerts:
          - exp_labels: { severity: warning, job: w, instance: a }
            exp_annotations:
              summary: "a uses over 80% of its file descriptors and may soon refuse connections"
      - eval_time: 100m
        alertname: WarrenMemoryAlarm
        exp_alerts:
          - exp_labels: { severity: critical, job: w, instance: a }
            exp_annotations:
              summary: "a has a memory alarm: publishers that depend on it are blocked"

  - name: messages that go nowhere, go round, or wait for nobody
    interval: 1m
    input_series:
      - series: 'warren_problems{job="w", kind="growing_queues", severity="warning"}'
        values: "1x60"
      - series: 'warren_problems{job="w", kind="unroutable_messages", severity="warning"}'
        values: "1x60"
      - series: 'rabbitmq_global_messages_redelivered_total{job="w", instance="a"}'
        values: "0+540x60"
      - series: 'rabbitmq_global_messages_delivered_total{job="w", instance="a"}'
        values: "0+600x60"
      - series: 'warren_dead_letters_dropped_circle_total{job="w", instance="a"}'
        values: "0+1x60"
      - series: 'warren_dead_letters_dropped_refused_total{job="w", instance="a"}'
        values: "0+2x60"
      - series: 'warren_dead_letters_dropped_unroutable_total{job="w", instance="a"}'
        values: "0+4x60"
      - series: 'warren_messages_dropped_undeliverable_total{job="w", instance="a"}'
        values: "0+8x60"
    alert_rule_test:
      - eval_time: 50m
        alertname: WarrenNobodyConsumes
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: the backlog is growing and there are no consumers" }
      - eval_time: 50m
        alertname: WarrenUnroutableMessages
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: publishers are sending unroutable messages" }
      - eval_time: 50m
        alertname: WarrenManyRedeliveries
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: more than half of the deliveries are redeliveries" }
      - eval_time: 50m
        alertname: WarrenMessagesLostByRule
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: 225 dead letters or undeliverable messages were dropped" }

  - name: parked messages are reported, and so are evictions that no policy asked for
    interval: 1m
    input_series:
      - series: 'warren_problems{job="w", kind="parked_messages", severity="warning"}'
        values: "2x20"
      - series: 'warren_parked_evictions_total{job="w", cause="disk"}'
        values: "0+1x20"
      - series: 'warren_parked_evictions_total{job="w", cause="policy"}'
        values: "0+100x20"
    alert_rule_test:
      - eval_time: 20m
        alertname: WarrenMessagesParked
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: 2 queues have parked messages" }
      - eval_time: 20m
        alertname: WarrenParkedMessagesEvicted
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: 15 parked messages were evicted to keep publishers running" }

  - name: a short burst of unroutable messages is no alert
    interval: 1m
    input_series:
      - series: 'warren_problems{job="w", kind="unroutable_messages", severity="warning"}'
        values: "1 1 0x10"
    alert_rule_test:
      - eval_time: 5m
        alertname: WarrenUnroutableMessages
        exp_alerts: []

  - name: nodes that wait, logins that fail, clients that come and go
    interval: 1m
    input_series:
      - series: 'warren_ready{job="w", instance="a"}'
        values: "0x60"
      - series: 'warren_problems{job="w", kind="replication_lag", severity="degraded"}'
        values: "2x60"
      - series: 'warren_replication_lag_entries{job="w", instance="a"}'
        values: "20000x60"
      # The lag of a new replica is not a problem.
      - series: 'warren_problems{job="moving", kind="replication_lag", severity="degraded"}'
        values: "0x60"
      - series: 'warren_replication_lag_entries{job="moving", instance="m"}'
        values: "20000x60"
      - series: 'warren_commit_seconds_bucket{job="w", instance="a", le="1"}'
        values: "0x60"
      - series: 'warren_commit_seconds_bucket{job="w", instance="a", le="5"}'
        values: "0+60x60"
      - series: 'warren_commit_seconds_bucket{job="w", instance="a", le="+Inf"}'
        values: "0+60x60"
      - series: 'rabbitmq_alarms_free_disk_space_watermark{job="w", instance="a"}'
        values: "1x60"
      - series: 'rabbitmq_connections_opened_total{job="w", instance="a"}'
        values: "0+12000x60"
      - series: 'rabbitmq_auth_attempts_failed_total{job="w", instance="a", protocol="amqp091"}'
        values: "0+120x60"
    alert_rule_test:
      - eval_time: 50m
        alertname: WarrenNodeNotReady
        exp_alerts:
          - exp_labels: { severity: critical, job: w, instance: a }
            exp_annotations:
              summary: "a is not ready: it is starting or cannot reach a majority"
      - eval_time: 50m
        alertname: WarrenReplicationLag
        exp_alerts:
          - exp_labels: { severity: warning, job: w, instance: a }
            exp_annotations: { summary: "A follower of a is 20000 log entries behind" }
      - eval_time: 50m
        alertname: WarrenSlowCommits
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: p99 commit latency is 4.96 s" }
      - eval_time: 50m
        alertname: WarrenDiskAlarm
        exp_alerts:
          - exp_labels: { severity: critical, job: w, instance: a }
            exp_annotations:
              summary: "a has a disk alarm: free space is below disk_free_limit"
      - eval_time: 50m
        alertname: WarrenConnectionChurn
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: 200 connections are opened per second" }
      - eval_time: 50m
        alertname: WarrenFailedLogins
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w: 2 logins fail per second" }

  - name: a healthy pair raises no alert, even during a planned promotion
    interval: 1m
    input_series:
      - series: 'warren_problems{job="east", kind="promotion", severity="degraded"}'
        values: "0x29 1 0x39"
      - series: 'warren_problems{job="east", kind="standby_lag", severity="degraded"}'
        values: "0x70"
      - series: 'warren_problems{job="east", kind="standby_blocks_publishers", severity="failing"}'
        values: "0x70"
      - series: 'warren_problems{job="east", kind="standby_disconnected", severity="degraded"}'
        values: "0x70"
      - series: 'warren_problems{job="east", kind="standby_copying", severity="degraded"}'
        values: "0x70"
      - series: 'warren_problems{job="east", kind="growing_queues", severity="warning"}'
        values: "0x70"
      - series: 'warren_standby_role{job="east", instance="e", role="primary"}'
        values: "1x29 0x40"
      - series: 'warren_standby_role{job="west", instance="w", role="primary"}'
        values: "0x30 1x39"
      - series: 'warren_standby_epoch{job="east", instance="e", pair="p"}'
        values: "1x30 2x39"
      - series: 'warren_standby_epoch{job="west", instance="w", pair="p"}'
        values: "1x30 2x39"
      - series: 'warren_ready{job="east", instance="e"}'
        values: "1x70"
      - series: 'warren_ready{job="west", instance="w"}'
        values: "1x70"
    alert_rule_test:
      - { eval_time: 30m, alertname: WarrenPromotionStuck }
      - { eval_time: 31m, alertname: WarrenTwoPrimaries }
      - { eval_time: 70m, alertname: WarrenStandbyLag }
      - { eval_time: 70m, alertname: WarrenStandbyBlocksPublishers }
      - { eval_time: 70m, alertname: WarrenStandbyDisconnected }
      - { eval_time: 70m, alertname: WarrenStandbyCopyIncomplete }
      - { eval_time: 70m, alertname: WarrenTwoPrimaries }
      - { eval_time: 70m, alertname: WarrenNobodyConsumes }

  - name: the link fails, and the standby then needs a new copy
    interval: 1m
    input_series:
      - series: 'warren_problems{job="east", kind="standby_disconnected", severity="degraded"}'
        values: "1x10 0x50"
      - series: 'warren_problems{job="east", kind="standby_copying", severity="degraded"}'
        values: "0x10 1x50"
      - series: 'warren_problems{job="east", kind="standby_lag", severity="degraded"}'
        values: "1x5 0x55"
      - series: 'warren_problems{job="east", kind="standby_blocks_publishers", severity="failing"}'
        values: "0x5 1x55"
    alert_rule_test:
      - { eval_time: 4m, alertname: WarrenStandbyBlocksPublishers }
      - eval_time: 4m
        alertname: WarrenStandbyLag
        exp_alerts:
          - exp_labels: { severity: warning, job: east }
            exp_annotations:
              summary: "east: the standby is more than 30 s behind the primary"
      - eval_time: 4m
        alertname: WarrenStandbyDisconnected
        exp_alerts:
          - exp_labels: { severity: critical, job: east }
            exp_annotations:
              summary: "east: the primary and the standby are not in contact"
      - eval_time: 10m
        alertname: WarrenStandbyBlocksPublishers
        exp_alerts:
          - exp_labels: { severity: critical, job: east }
            exp_annotations:
              summary: "east: the standby exceeds the maximum lag, so the primary blocks publishers"
      - eval_time: 50m
        alertname: WarrenStandbyCopyIncomplete
        exp_alerts:
          - exp_labels: { severity: warning, job: east }
            exp_annotations:
              summary: "east: the standby has had no complete copy for 30 minutes"

  - name: a forced promotion during a partition, which fences the former primary when it heals
    interval: 1m
    input_series:
      - series: 'warren_problems{job="east", kind="fenced", severity="failing"}'
        values: "0x10 1x60"
      - series: 'warren_problems{job="west", kind="standby_missing", severity="degraded"}'
        values: "1x70"
      - series: 'warren_standby_role{job="east", instance="e", role="primary"}'
        values: "1x10 0x60"
      - series: 'warren_standby_epoch{job="east", instance="e", pair="p"}'
        values: "1x70"
      - series: 'warren_ready{job="east", instance="e"}'
        values: "1x70"
      - series: 'warren_standby_role{job="west", instance="w", role="primary"}'
        values: "1x70"
      - series: 'warren_standby_epoch{job="west", instance="w", pair="p"}'
        values: "2x70"
      - series: 'warren_ready{job="west", instance="w"}'
        values: "1x70"
    alert_rule_test:
      - eval_time: 5m
        alertname: WarrenTwoPrimaries
        exp_alerts:
          - exp_labels: { severity: critical, pair: p }
            exp_annotations:
              summary: "Both clusters of pair p serve clients: stop the one whose epoch is below 2"
      - { eval_time: 20m, alertname: WarrenTwoPrimaries }
      - { eval_time: 20m, alertname: WarrenStandbyDisconnected }
      - eval_time: 20m
        alertname: WarrenClusterFenced
        exp_alerts:
          - exp_labels: { severity: warning, job: east }
            exp_annotations:
              summary: "east is fenced and refuses clients: run `warren standby rejoin`"
      - eval_time: 65m
        alertname: WarrenStandbyMissing
        exp_alerts:
          - exp_labels: { severity: warning, job: west }
            exp_annotations:
              summary: "west has no standby: the former primary has not rejoined"

  - name: a primary keeps yielding
    interval: 1m
    input_series:
      - series: 'warren_problems{job="east", kind="promotion", severity="degraded"}'
        values: "1x10"
    alert_rule_test:
      - eval_time: 5m
        alertname: WarrenPromotionStuck
        exp_alerts:
          - exp_labels: { severity: critical, job: east }
            exp_annotations:
              summary: "east: a promotion has not finished, and neither cluster may be serving clients"

  - name: a problem without a rule of its own alerts by its severity
    interval: 1m
    input_series:
      - series: 'warren_problems{job="w", kind="majority_lost", severity="failing"}'
        values: "1x70"
      - series: 'warren_problems{job="w", kind="link_failing", severity="degraded"}'
        values: "1x70"
      - series: 'warren_problems{job="w", kind="certificate_expiring", severity="warning"}'
        values: "1x70"
      - series: 'warren_problems{job="w", kind="node_down", severity="degraded"}'
        values: "1x70"
      - series: 'warren_problems{job="w", kind="slow_disk", severity="degraded"}'
        values: "1x70"
      - series: 'warren_problems{job="w", kind="upgrade_hold", severity="warning"}'
        values: "1x70"
      - series: 'warren_node_trouble{job="w", node="b", kind="slow_disk"}'
        values: "1x70"
    alert_rule_test:
      - eval_time: 65m
        alertname: WarrenFailing
        exp_alerts:
          - exp_labels: { severity: critical, job: w, kind: majority_lost }
            exp_annotations: { summary: "w has the problem majority_lost: run `warren doctor`" }
      - eval_time: 65m
        alertname: WarrenDegraded
        exp_alerts:
          - exp_labels: { severity: warning, job: w, kind: link_failing }
            exp_annotations: { summary: "w has the problem link_failing: run `warren doctor`" }
      - eval_time: 65m
        alertname: WarrenNeedsAttention
        exp_alerts:
          - exp_labels: { severity: warning, job: w, kind: certificate_expiring }
            exp_annotations: { summary: "w has the problem certificate_expiring: run `warren doctor`" }
