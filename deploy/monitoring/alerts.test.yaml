# Run with `promtool test rules`. Each alert waits before it fires, and ignores the healthy series beside the faulty one.
rule_files: [alerts.yaml]

tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="drover", instance="a"}', values: '0x30'}
      - {series: 'up{job="drover", instance="b"}', values: '1x30'}
    alert_rule_test:
      - {alertname: DroverNodeDown, eval_time: 1m, exp_alerts: []}
      - alertname: DroverNodeDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a}
            exp_annotations: {summary: "a does not respond. Run `drover status`."}

  - interval: 1m
    input_series:
      - {series: 'drover_build_info{job="drover", instance="a"}', values: '1x10 stale'}
    alert_rule_test:
      - {alertname: DroverNoNodes, eval_time: 12m, exp_alerts: []}
      - alertname: DroverNoNodes
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "No node reports metrics. Check the nodes and the scrape configuration."}

  - interval: 1m
    input_series:
      - {series: 'drover_replica_is_leader{job="drover", instance="a", group="2"}', values: '0x30'}
      - {series: 'drover_replica_is_leader{job="drover", instance="b", group="2"}', values: '0x30'}
      - {series: 'drover_replica_is_leader{job="drover", instance="a", group="1"}', values: '1x30'}
      - {series: 'drover_replica_is_leader{job="drover", instance="b", group="1"}', values: '0x30'}
      - {series: 'drover_group_info{job="drover", instance="a", group="1"}', values: '1x30'}
      - {series: 'drover_group_info{job="drover", instance="a", group="3"}', values: '1x30'}
    alert_rule_test:
      - {alertname: DroverNoLeader, eval_time: 0m, exp_alerts: []}
      - alertname: DroverNoLeader
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover, group: "2"}
            exp_annotations: {summary: "Group 2 has no leader. Run `drover status` and restore a majority."}
          - exp_labels: {severity: critical, job: drover, group: "3"}
            exp_annotations: {summary: "Group 3 has no leader. Run `drover status` and restore a majority."}

  - interval: 1m
    input_series:
      - {series: 'drover_replica_term{job="drover", instance="a", group="2"}', values: '1+1x30'}
      - {series: 'drover_replica_term{job="drover", instance="a", group="1"}', values: '0x9 40x20'}
    alert_rule_test:
      - {alertname: DroverFrequentElections, eval_time: 9m, exp_alerts: []}
      - alertname: DroverFrequentElections
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, group: "2"}
            exp_annotations: {summary: "Group 2 keeps changing leaders. Check disks and links."}

  - interval: 1m
    input_series:
      - {series: 'drover_planner_blocked{job="drover", instance="a", rule="repair"}', values: '2x14 stale'}
      - {series: 'drover_planner_blocked{job="drover", instance="b", rule="repair"}', values: '_x16 2x14'}
      - {series: 'drover_planner_blocked{job="drover-other", instance="c", rule="leader-balance"}', values: '1x30'}
    alert_rule_test:
      - {alertname: DroverRepairBlocked, eval_time: 9m, exp_alerts: []}
      - alertname: DroverRepairBlocked
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover}
            exp_annotations: {summary: "Lost replicas cannot be replaced. Run `drover balance plan` for the cause."}

  - interval: 1m
    input_series:
      - {series: 'drover_zone_critical_groups{job="drover", instance="a", zone="east"}', values: '2x14 stale'}
      - {series: 'drover_zone_critical_groups{job="drover", instance="b", zone="east"}', values: '_x16 2x30'}
      - {series: 'drover_zone_critical_groups{job="drover", instance="b", zone="west"}', values: '_x16 1x5 0x25'}
    alert_rule_test:
      - {alertname: DroverZoneCritical, eval_time: 29m, exp_alerts: []}
      - alertname: DroverZoneCritical
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, zone: east}
            exp_annotations: {summary: "Losing zone east would stop writes. Run `drover health` for the remedy."}

  - interval: 1m
    input_series:
      - {series: 'drover_planner_actions_total{job="drover", instance="a", result="failed"}', values: '0+1x30'}
      - {series: 'drover_planner_actions_total{job="drover-other", instance="c", result="started"}', values: '0+1x30'}
    alert_rule_test:
      - {alertname: DroverPlannerFailing, eval_time: 14m, exp_alerts: []}
      - alertname: DroverPlannerFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover}
            exp_annotations: {summary: "The planner cannot start its actions. See the log of group 1's leader."}

  - interval: 1m
    input_series:
      - {series: 'drover_migration_jobs{job="drover", instance="a", state="failed"}', values: '1x30'}
      - {series: 'drover_migration_jobs{job="drover-other", instance="c", state="running"}', values: '1x30'}
    alert_rule_test:
      - {alertname: DroverMoveFailed, eval_time: 4m, exp_alerts: []}
      - alertname: DroverMoveFailed
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover}
            exp_annotations: {summary: "A move has failed. Run `drover job list`."}

  - interval: 1m
    input_series:
      - {series: 'drover_gc_oldest_hold_age_seconds{job="drover", instance="a"}', values: '180000+60x30'}
      - {series: 'drover_gc_oldest_hold_age_seconds{job="drover-other", instance="c"}', values: '90000+60x30'}
    alert_rule_test:
      - {alertname: DroverHoldOld, eval_time: 4m, exp_alerts: []}
      - alertname: DroverHoldOld
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover}
            exp_annotations: {summary: "A hold keeps over two days of old versions. Run `drover hold list`."}

  - interval: 1m
    input_series:
      - {series: 'drover_feed_lag_limit_seconds{job="drover", instance="a"}', values: '604800x30'}
      - {series: 'drover_feed_lag_seconds{job="drover", instance="a", owner="ada", feed="slow"}', values: '160000+60x30'}
      - {series: 'drover_feed_lag_seconds{job="drover", instance="a", owner="ada", feed="fast"}', values: '40x30'}
      - {series: 'drover_feed_broken{job="drover", instance="a", owner="ada", feed="fast"}', values: '0x30'}
      - {series: 'drover_feed_broken{job="drover", instance="a", owner="ada", feed="lost"}', values: '1x30'}
    alert_rule_test:
      - {alertname: DroverFeedBehind, eval_time: 4m, exp_alerts: []}
      - alertname: DroverFeedBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, owner: ada, feed: slow}
            exp_annotations: {summary: "Feed slow has used a quarter of the lag at which it breaks. Run `drover feed list`."}
      - alertname: DroverFeedBroken
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, owner: ada, feed: lost}
            exp_annotations: {summary: "Feed lost cannot continue. Run `drover feed list` for the cause."}

  - interval: 1m
    input_series:
      - {series: 'drover_adoptions_stalled{job="drover", instance="a"}', values: '1x30'}
      - {series: 'drover_adoptions_stalled{job="drover-other", instance="c"}', values: '0x30'}
    alert_rule_test:
      - {alertname: DroverAdoptionStalled, eval_time: 4m, exp_alerts: []}
      - alertname: DroverAdoptionStalled
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover}
            exp_annotations: {summary: "An adoption has stalled and holds back garbage collection. Run `drover status`."}

  - interval: 1m
    input_series:
      - {series: 'drover_request_errors_total{job="drover", instance="a", reason="UNAVAILABLE"}', values: '0+6x30'}
      - {series: 'drover_request_seconds_count{job="drover", instance="a"}', values: '0+100x30'}
      - {series: 'drover_request_errors_total{job="drover-other", instance="c", reason="TXN_CONFLICT"}', values: '0+50x30'}
      - {series: 'drover_request_seconds_count{job="drover-other", instance="c"}', values: '0+100x30'}
    alert_rule_test:
      - {alertname: DroverRequestsFailing, eval_time: 4m, exp_alerts: []}
      - alertname: DroverRequestsFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover}
            exp_annotations: {summary: "Over 5% of requests fail through no fault of the clients. Run `drover status`."}

  - interval: 1m
    input_series:
      - {series: 'drover_disk_full{job="drover", instance="a"}', values: '1x30'}
      - {series: 'drover_disk_full{job="drover", instance="b"}', values: '0x30'}
    alert_rule_test:
      - {alertname: DroverDiskFull, eval_time: 0m, exp_alerts: []}
      - alertname: DroverDiskFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover, instance: a}
            exp_annotations: {summary: "a refuses writes. Free space or enlarge its disk."}

  - interval: 1m
    input_series:
      - {series: 'drover_disk_free_bytes{job="drover", instance="a"}', values: '14x30'}
      - {series: 'drover_disk_free_bytes{job="drover", instance="b"}', values: '16x30'}
      - {series: 'drover_disk_used_bytes{job="drover", instance="a"}', values: '86x30'}
      - {series: 'drover_disk_used_bytes{job="drover", instance="b"}', values: '84x30'}
    alert_rule_test:
      - {alertname: DroverDiskFilling, eval_time: 9m, exp_alerts: []}
      - alertname: DroverDiskFilling
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a}
            exp_annotations: {summary: "a has under 15% of its space left. Enlarge its disk or add a node."}

  - interval: 1m
    input_series:
      - {series: 'drover_disk_stalled{job="drover", instance="a"}', values: '1x30'}
      - {series: 'drover_disk_stalled{job="drover", instance="b"}', values: '0x30'}
    alert_rule_test:
      - {alertname: DroverDiskStalled, eval_time: 0m, exp_alerts: []}
      - alertname: DroverDiskStalled
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover, instance: a}
            exp_annotations: {summary: "The disk of a does not respond. Check the device."}

  - interval: 1m
    input_series:
      - {series: 'drover_replica_verify_by_timestamp_seconds{job="drover", instance="a", group="2"}', values: '60x30'}
      - {series: 'drover_replica_verify_by_timestamp_seconds{job="drover", instance="b", group="2"}', values: '60+60x30'}
      - {series: 'drover_replica_verify_by_timestamp_seconds{job="drover", instance="c", group="2"}', values: '0x30'}
    alert_rule_test:
      - {alertname: DroverVerificationOverdue, eval_time: 5m, exp_alerts: []}
      - alertname: DroverVerificationOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a}
            exp_annotations: {summary: "a is overdue to verify its replicas. Check its log and its disk."}

  - interval: 1m
    input_series:
      - {series: 'drover_raftlog_write_seconds_total{job="drover", instance="a"}', values: '0+11x30'}
      - {series: 'drover_raftlog_write_seconds_total{job="drover", instance="b"}', values: '0+9x30'}
      - {series: 'drover_raftlog_fsyncs_total{job="drover", instance="a"}', values: '0+100x30'}
      - {series: 'drover_raftlog_fsyncs_total{job="drover", instance="b"}', values: '0+100x30'}
    alert_rule_test:
      - {alertname: DroverDiskSlow, eval_time: 9m, exp_alerts: []}
      - alertname: DroverDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a}
            exp_annotations: {summary: "Log syncs on a take over 100 ms. Check the load on its disk."}

  - interval: 1m
    input_series:
      - {series: 'drover_replica_is_stalled{job="drover", instance="a", group="2"}', values: '1x30'}
      - {series: 'drover_replica_is_stalled{job="drover", instance="b", group="2"}', values: '0x30'}
    alert_rule_test:
      - {alertname: DroverWritesStalled, eval_time: 4m, exp_alerts: []}
      - alertname: DroverWritesStalled
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a, group: "2"}
            exp_annotations: {summary: "Group 2 on a waits for compactions. Check storage.background_bytes_per_second."}

  - interval: 1m
    input_series:
      - {series: 'drover_replica_differed_timestamp_seconds{job="drover", instance="a", group="2"}', values: '0x4 300x70'}
      - {series: 'drover_replica_differed_timestamp_seconds{job="drover", instance="b", group="2"}', values: '0x4 300x70'}
    alert_rule_test:
      - {alertname: DroverReplicasDiffer, eval_time: 4m, exp_alerts: []}
      - {alertname: DroverReplicasDiffer, eval_time: 70m, exp_alerts: []}
      - alertname: DroverReplicasDiffer
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover, group: "2"}
            exp_annotations: {summary: "Replicas of group 2 held different data in the last hour. Run `drover health`, and check the nodes' memory."}

  - interval: 1m
    input_series:
      - {series: 'drover_replica_is_damaged{job="drover", instance="a", group="2"}', values: '1x30'}
    alert_rule_test:
      - {alertname: DroverReplicaDamaged, eval_time: 14m, exp_alerts: []}
      - alertname: DroverReplicaDamaged
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover, instance: a, group: "2"}
            exp_annotations: {summary: "Group 2 on a is damaged and not replaced yet. Run `drover health`."}

  - interval: 1m
    input_series:
      - {series: 'drover_replica_compared_timestamp_seconds{job="drover", instance="a", group="2"}', values: '1x120'}
      - {series: 'drover_replica_verified_timestamp_seconds{job="drover", instance="a", group="2"}', values: '1+60x120'}
      - {series: 'drover_replica_verify_by_timestamp_seconds{job="drover", instance="a", group="2"}', values: '601+60x120'}
    alert_rule_test:
      - {alertname: DroverComparisonOverdue, eval_time: 90m, exp_alerts: []}
      - alertname: DroverComparisonOverdue
        eval_time: 110m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, group: "2"}
            exp_annotations: {summary: "The replicas of group 2 have not been compared for eight intervals. Run `drover health`."}

  - interval: 1m
    input_series:
      - {series: 'drover_replica_apply_lag_entries{job="drover", instance="a", group="2"}', values: '1001x30'}
      - {series: 'drover_replica_apply_lag_entries{job="drover", instance="b", group="2"}', values: '1000x30'}
    alert_rule_test:
      - {alertname: DroverReplicaLagging, eval_time: 4m, exp_alerts: []}
      - alertname: DroverReplicaLagging
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a, group: "2"}
            exp_annotations: {summary: "Group 2 on a applies entries too slowly. Check its CPU and disk."}

  - interval: 1m
    input_series:
      - {series: 'drover_clock_refused_total{job="drover", instance="a"}', values: '0+1x30'}
      - {series: 'drover_clock_refused_total{job="drover", instance="b"}', values: '7x30'}
    alert_rule_test:
      - {alertname: DroverClockBehind, eval_time: 4m, exp_alerts: []}
      - alertname: DroverClockBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a}
            exp_annotations: {summary: "The clock of a is far behind the cluster. Check its time synchronization."}

  - interval: 1m
    input_series:
      - {series: 'drover_cluster_time_lead_seconds{job="drover", instance="a"}', values: '3x9 3600x20'}
      - {series: 'drover_cluster_time_lead_seconds{job="drover", instance="b"}', values: '7200x30'}
      - {series: 'drover_replica_is_leader{job="drover", instance="a", group="1"}', values: '1x30'}
      - {series: 'drover_replica_is_leader{job="drover", instance="b", group="1"}', values: '0x30'}
    alert_rule_test:
      - {alertname: DroverTimeAhead, eval_time: 9m, exp_alerts: []}
      - alertname: DroverTimeAhead
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover}
            exp_annotations: {summary: "Cluster time is 1h 0m 0s ahead of the clock, so absolute expiry times pass early. Run `drover health`."}

  - interval: 1m
    input_series:
      - {series: 'process_open_fds{job="drover", instance="a"}', values: '81x30'}
      - {series: 'process_open_fds{job="drover", instance="b"}', values: '81x30'}
      - {series: 'process_max_fds{job="drover", instance="a"}', values: '100x30'}
      - {series: 'process_max_fds{job="drover", instance="b"}', values: '100x30'}
      - {series: 'drover_build_info{job="drover", instance="a"}', values: '1x30'}
    alert_rule_test:
      - {alertname: DroverFileDescriptorsLow, eval_time: 4m, exp_alerts: []}
      - alertname: DroverFileDescriptorsLow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a}
            exp_annotations: {summary: "a uses over 80% of its file descriptors. Raise the limit."}

  - interval: 1m
    input_series:
      - {series: 'drover_tls_expiry_timestamp_seconds{job="drover", instance="a", file="node.crt"}', values: '2505600x30'}
      - {series: 'drover_tls_lifetime_seconds{job="drover", instance="a", file="node.crt"}', values: '31536000x30'}
      - {series: 'drover_tls_expiry_timestamp_seconds{job="drover", instance="b", file="node.crt"}', values: '2678400x30'}
      - {series: 'drover_tls_lifetime_seconds{job="drover", instance="b", file="node.crt"}', values: '31536000x30'}
      - {series: 'drover_tls_expiry_timestamp_seconds{job="drover", instance="c", file="node.crt"}', values: '2505600x30'}
      - {series: 'drover_tls_lifetime_seconds{job="drover", instance="c", file="node.crt"}', values: '7776000x30'}
      - {series: 'drover_tls_reload_failing{job="drover", instance="a"}', values: '1x30'}
      - {series: 'drover_tls_reload_failing{job="drover", instance="b"}', values: '0x30'}
    alert_rule_test:
      - alertname: DroverCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a, file: node.crt}
            exp_annotations: {summary: "A certificate in node.crt on a expires soon or has expired. Renew it."}
      - {alertname: DroverCertificateReloadFailing, eval_time: 4m, exp_alerts: []}
      - alertname: DroverCertificateReloadFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a}
            exp_annotations: {summary: "a cannot use its certificate files, or its ca.crl lacks a revocation. See drover status."}

  - interval: 1m
    input_series:
      - {series: 'drover_port_ready{job="drover", instance="a", port="redis", protocol="redis"}', values: '0x30'}
      - {series: 'drover_port_ready{job="drover", instance="b", port="redis", protocol="redis"}', values: '0x30'}
      - {series: 'drover_port_ready{job="drover", instance="a", port="etcd", protocol="etcd"}', values: '0x30'}
      - {series: 'drover_port_ready{job="drover", instance="b", port="etcd", protocol="etcd"}', values: '1x30'}
    alert_rule_test:
      - {alertname: DroverPortDown, eval_time: 1m, exp_alerts: []}
      - alertname: DroverPortDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover, protocol: redis}
            exp_annotations: {summary: "No node serves redis clients. Run `drover health`."}
      - {alertname: DroverPortNotReady, eval_time: 4m, exp_alerts: []}
      - alertname: DroverPortNotReady
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, instance: a, port: etcd, protocol: etcd}
            exp_annotations: {summary: "a does not serve etcd clients. Run `drover status`."}

  - interval: 1m
    input_series:
      - {series: 'drover_port_requests_total{job="drover", instance="a", protocol="redis", result="ok"}', values: '0+90x30'}
      - {series: 'drover_port_requests_total{job="drover", instance="a", protocol="redis", result="server_error"}', values: '0+10x30'}
      - {series: 'drover_port_requests_total{job="drover", instance="a", protocol="etcd", result="client_error"}', values: '0+98x30'}
      - {series: 'drover_port_requests_total{job="drover", instance="a", protocol="etcd", result="server_error"}', values: '0+2x30'}
      - {series: 'drover_port_requests_total{job="drover", instance="a", protocol="sqs", result="server_error"}', values: '0+0.5x30'}
    alert_rule_test:
      - {alertname: DroverPortFailing, eval_time: 4m, exp_alerts: []}
      - alertname: DroverPortFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover, protocol: redis}
            exp_annotations: {summary: "Over 5% of redis commands fail through no fault of the clients. Run `drover health`."}

  - interval: 1m
    input_series:
      - {series: 'drover_port_request_duration_seconds_bucket{job="drover", instance="a", protocol="redis", le="0.4096"}', values: '0+90x30'}
      - {series: 'drover_port_request_duration_seconds_bucket{job="drover", instance="a", protocol="redis", le="0.8192"}', values: '0+90x30'}
      - {series: 'drover_port_request_duration_seconds_bucket{job="drover", instance="a", protocol="redis", le="+Inf"}', values: '0+100x30'}
      - {series: 'drover_port_request_duration_seconds_bucket{job="drover", instance="a", protocol="etcd", le="0.4096"}', values: '0+98x30'}
      - {series: 'drover_port_request_duration_seconds_bucket{job="drover", instance="a", protocol="etcd", le="0.8192"}', values: '0+98x30'}
      - {series: 'drover_port_request_duration_seconds_bucket{job="drover", instance="a", protocol="etcd", le="+Inf"}', values: '0+100x30'}
    alert_rule_test:
      - {alertname: DroverPortSlow, eval_time: 9m, exp_alerts: []}
      - alertname: DroverPortSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, protocol: redis}
            exp_annotations: {summary: "Over 5% of redis commands take over 0.8 s. Run `drover slow`."}

  - interval: 1m
    input_series:
      - {series: 'drover_token_expiry_timestamp_seconds{job="drover", instance="a", user="shop", token="f1"}', values: '518400x30'}
      - {series: 'drover_token_expiry_timestamp_seconds{job="drover", instance="b", user="shop", token="f1"}', values: '518400x30'}
      - {series: 'drover_token_expiry_timestamp_seconds{job="drover", instance="a", user="shop", token="f2"}', values: '691200x30'}
    alert_rule_test:
      - {alertname: DroverTokenExpiring, eval_time: 0m, exp_alerts: []}
      - alertname: DroverTokenExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, user: shop, token: f1}
            exp_annotations: {summary: "Token f1 of shop is in use, and expires soon or has expired. Run `drover health`."}

  - interval: 1m
    input_series:
      - {series: 'drover_queue_depth{job="drover", instance="a", keyspace="redis", queue="jobs"}', values: '10001x30'}
      - {series: 'drover_queue_depth{job="drover", instance="b", keyspace="redis", queue="jobs"}', values: '10001x30'}
      - {series: 'drover_queue_depth{job="drover", instance="a", keyspace="redis", queue="mail"}', values: '6000x30'}
      - {series: 'drover_queue_depth{job="drover", instance="b", keyspace="redis", queue="mail"}', values: '6000x30'}
    alert_rule_test:
      - {alertname: DroverBacklogDeep, eval_time: 14m, exp_alerts: []}
      - alertname: DroverBacklogDeep
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, keyspace: redis, queue: jobs}
            exp_annotations: {summary: "Queue jobs in redis has over 10,000 messages. Check its consumers."}

  - interval: 1m
    input_series:
      - {series: 'drover_queue_oldest_age_seconds{job="drover", instance="a", keyspace="sqs", queue="jobs"}', values: '1801+60x30'}
      - {series: 'drover_queue_oldest_age_seconds{job="drover", instance="a", keyspace="sqs", queue="mail"}', values: '900x30'}
    alert_rule_test:
      - {alertname: DroverBacklogOld, eval_time: 4m, exp_alerts: []}
      - alertname: DroverBacklogOld
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, keyspace: sqs, queue: jobs}
            exp_annotations: {summary: "Queue jobs in sqs has a message that is over 30 minutes old. Check its consumers."}

  - interval: 1m
    input_series:
      - {series: 'drover_etcd_lease_overdue_seconds{job="drover", instance="a"}', values: '121+60x30'}
      - {series: 'drover_etcd_lease_overdue_seconds{job="drover", instance="b"}', values: '0x30'}
    alert_rule_test:
      - {alertname: DroverLeasesOverdue, eval_time: 0m, exp_alerts: []}
      - alertname: DroverLeasesOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover}
            exp_annotations: {summary: "An etcd lease has ended but keeps its keys and locks. Run `drover health`."}

  - interval: 1m
    input_series:
      - {series: 'drover_backup_last_success_timestamp_seconds{job="drover", instance="a", repository="stopped"}', values: '0x30'}
      - {series: 'drover_backup_last_success_timestamp_seconds{job="drover", instance="a", repository="weekly"}', values: '-500000x30'}
      - {series: 'drover_backup_last_success_timestamp_seconds{job="drover", instance="a", repository="cron"}', values: '-180000x30'}
      - {series: 'drover_backup_last_success_timestamp_seconds{job="drover", instance="a", repository="recent"}', values: '-90000x30'}
      - {series: 'drover_backup_period_seconds{job="drover", instance="a", repository="stopped"}', values: '60x30'}
      - {series: 'drover_backup_period_seconds{job="drover", instance="a", repository="weekly"}', values: '604800x30'}
    alert_rule_test:
      - {alertname: DroverBackupOld, eval_time: 9m, exp_alerts: []}
      - alertname: DroverBackupOld
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, repository: stopped}
            exp_annotations: {summary: "The backups of stopped have stopped. Run `drover backup status`."}
          - exp_labels: {severity: warning, job: drover, repository: cron}
            exp_annotations: {summary: "The backups of cron have stopped. Run `drover backup status`."}

  - interval: 1m
    input_series:
      - {series: 'drover_standby_lag_seconds{job="drover", instance="a"}', values: '0+60x30'}
      - {series: 'drover_standby_lag_limit_seconds{job="drover", instance="a"}', values: '75x30'}
      - {series: 'drover_standby_lag_seconds{job="first", instance="b"}', values: '0x30'}
      - {series: 'drover_standby_lag_limit_seconds{job="first", instance="b"}', values: '0x30'}
      - {series: 'drover_standby_failing{job="drover", instance="a"}', values: '1x30'}
      - {series: 'drover_standby_failing{job="first", instance="b"}', values: '0x30'}
      - {series: 'drover_port_ready{job="drover", instance="a", port="etcd", protocol="etcd"}', values: '0x30'}
      - {series: 'drover_port_ready{job="first", instance="b", port="etcd", protocol="etcd"}', values: '0x30'}
    alert_rule_test:
      - alertname: DroverPortDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: first, protocol: etcd}
            exp_annotations: {summary: "No node serves etcd clients. Run `drover health`."}
      - {alertname: DroverStandbyFailing, eval_time: 4m, exp_alerts: []}
      - alertname: DroverStandbyFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover}
            exp_annotations: {summary: "The standby's follower has stopped or keeps failing. Run `drover standby status`."}
      - {alertname: DroverStandbyBehind, eval_time: 6m, exp_alerts: []}
      - alertname: DroverStandbyBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover}
            exp_annotations: {summary: "The standby is 10m 0s behind. Run `drover standby status`."}

  - interval: 1m
    input_series:
      - {series: 'drover_keyspace_quota_bytes{job="drover", instance="a", keyspace="redis"}', values: '100x30'}
      - {series: 'drover_keyspace_quota_used_bytes{job="drover", instance="a", keyspace="redis"}', values: '101x30'}
      - {series: 'drover_keyspace_quota_bytes{job="drover", instance="a", keyspace="sqs"}', values: '100x30'}
      - {series: 'drover_keyspace_quota_used_bytes{job="drover", instance="a", keyspace="sqs"}', values: '90x30'}
      - {series: 'drover_keyspace_quota_bytes{job="drover", instance="a", keyspace="etcd"}', values: '100x30'}
      - {series: 'drover_keyspace_quota_used_bytes{job="drover", instance="a", keyspace="etcd"}', values: '80x30'}
    alert_rule_test:
      - {alertname: DroverQuotaFilling, eval_time: 4m, exp_alerts: []}
      - alertname: DroverQuotaFilling
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: drover, keyspace: redis}
            exp_annotations: {summary: "Keyspace redis uses over 80% of its quota. Delete data or run `drover keyspace quota`."}
          - exp_labels: {severity: warning, job: drover, keyspace: sqs}
            exp_annotations: {summary: "Keyspace sqs uses over 80% of its quota. Delete data or run `drover keyspace quota`."}
      - {alertname: DroverQuotaFull, eval_time: 0m, exp_alerts: []}
      - alertname: DroverQuotaFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: drover, keyspace: redis}
            exp_annotations: {summary: "Keyspace redis has reached its quota and refuses writes. Delete data or run `drover keyspace quota`."}
