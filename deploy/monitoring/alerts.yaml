# Prometheus alert rules. Scrape each cluster as one job whose name contains "drover".
groups:
  - name: drover
    rules:
      - alert: DroverNodeDown
        expr: up{job=~".*drover.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond. Run `drover status`."

      - alert: DroverNoNodes
        expr: max by (job) (up{job=~".*drover.*"}) == 0 or on () absent(drover_build_info)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node reports metrics. Check the nodes and the scrape configuration."

      - alert: DroverNoLeader
        expr: max by (job, group) (drover_replica_is_leader or 0 * drover_group_info) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} has no leader. Run `drover status` and restore a majority."

      - alert: DroverFrequentElections
        expr: max by (job, group) (changes(drover_replica_term[15m])) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} keeps changing leaders. Check disks and links."

      - alert: DroverRepairBlocked
        expr: sum by (job) (max_over_time(drover_planner_blocked{rule=~"repair|rebuild"}[2m])) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Lost replicas cannot be replaced. Run `drover balance plan` for the cause."

      - alert: DroverZoneCritical
        expr: max by (job, zone) (max_over_time(drover_zone_critical_groups[2m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Losing zone {{ $labels.zone }} would stop writes. Run `drover health` for the remedy."

      - alert: DroverPlannerFailing
        expr: sum by (job) (rate(drover_planner_actions_total{result="failed"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The planner cannot start its actions. See the log of group 1's leader."

      - alert: DroverHoldOld
        expr: max by (job) (drover_gc_oldest_hold_age_seconds) > 2 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A hold keeps over two days of old versions. Run `drover hold list`."

      - alert: DroverFeedBehind
        expr: max by (job, owner, feed) (drover_feed_lag_seconds) > on (job) group_left min by (job) (drover_feed_lag_limit_seconds) / 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Feed {{ $labels.feed }} has used a quarter of the lag at which it breaks. Run `drover feed list`."

      - alert: DroverFeedBroken
        expr: max by (job, owner, feed) (drover_feed_broken) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Feed {{ $labels.feed }} cannot continue. Run `drover feed list` for the cause."

      - alert: DroverAdoptionStalled
        expr: max by (job) (drover_adoptions_stalled) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "An adoption has stalled and holds back garbage collection. Run `drover status`."

      - alert: DroverMoveFailed
        expr: max by (job) (drover_migration_jobs{state="failed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A move has failed. Run `drover job list`."

      - alert: DroverRequestsFailing
        expr: >-
          sum by (job) (rate(drover_request_errors_total{reason=~"UNAVAILABLE|TIMEOUT|TIMEOUT_INDEFINITE|OVERLOADED|DISK_FULL|REPLICA_STOPPED|INTERNAL"}[5m]))
          / sum by (job) (rate(drover_request_seconds_count[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Over 5% of requests fail through no fault of the clients. Run `drover status`."

      - alert: DroverDiskFull
        expr: drover_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes. Free space or enlarge its disk."

      - alert: DroverDiskFilling
        expr: drover_disk_free_bytes / (drover_disk_free_bytes + drover_disk_used_bytes) < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has under 15% of its space left. Enlarge its disk or add a node."

      - alert: DroverDiskStalled
        expr: drover_disk_stalled == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} does not respond. Check the device."

      - alert: DroverVerificationOverdue
        expr: min by (job, instance) (drover_replica_verify_by_timestamp_seconds > 0) < time()
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overdue to verify its replicas. Check its log and its disk."

      - alert: DroverDiskSlow
        expr: rate(drover_raftlog_write_seconds_total[5m]) / (rate(drover_raftlog_fsyncs_total[5m]) > 0) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Log syncs on {{ $labels.instance }} take over 100 ms. Check the load on its disk."

      - alert: DroverWritesStalled
        expr: drover_replica_is_stalled == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} on {{ $labels.instance }} waits for compactions. Check storage.background_bytes_per_second."

      - alert: DroverReplicasDiffer
        expr: time() - max by (job, group) (drover_replica_differed_timestamp_seconds > 0) < 3600
        labels: {severity: critical}
        annotations:
          summary: "Replicas of group {{ $labels.group }} held different data in the last hour. Run `drover health`, and check the nodes' memory."

      - alert: DroverReplicaDamaged
        expr: drover_replica_is_damaged == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} on {{ $labels.instance }} is damaged and not replaced yet. Run `drover health`."

      # The right side is about eight times storage.scrub_interval_ms.
      - alert: DroverComparisonOverdue
        expr: >-
          time() - max by (job, group) (drover_replica_compared_timestamp_seconds > 0)
          > 4 * max by (job, group) (drover_replica_verify_by_timestamp_seconds - drover_replica_verified_timestamp_seconds > 0)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The replicas of group {{ $labels.group }} have not been compared for eight intervals. Run `drover health`."

      - alert: DroverReplicaLagging
        expr: drover_replica_apply_lag_entries > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} on {{ $labels.instance }} applies entries too slowly. Check its CPU and disk."

      - alert: DroverClockBehind
        expr: rate(drover_clock_refused_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is far behind the cluster. Check its time synchronization."

      - alert: DroverTimeAhead
        expr: max by (job) (drover_cluster_time_lead_seconds and on (job, instance) drover_replica_is_leader{group="1"} == 1) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Cluster time is {{ $value | humanizeDuration }} ahead of the clock, so absolute expiry times pass early. Run `drover health`."

      - alert: DroverFileDescriptorsLow
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) drover_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 80% of its file descriptors. Raise the limit."

      - alert: DroverCertificateExpiring
        expr: drover_tls_expiry_timestamp_seconds - time() < clamp_max(drover_tls_lifetime_seconds / 4, 30 * 86400)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate in {{ $labels.file }} on {{ $labels.instance }} expires soon or has expired. Renew it."

      - alert: DroverCertificateReloadFailing
        expr: drover_tls_reload_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its certificate files, or its ca.crl lacks a revocation. See drover status."

      # The ports of a standby are closed until its promotion.
      - alert: DroverPortDown
        expr: max by (job, protocol) (drover_port_ready) == 0 unless on (job) drover_standby_lag_limit_seconds > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node serves {{ $labels.protocol }} clients. Run `drover health`."

      - alert: DroverPortNotReady
        expr: drover_port_ready == 0 and on (job, protocol) drover_port_ready == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not serve {{ $labels.protocol }} clients. Run `drover status`."

      - alert: DroverPortFailing
        expr: >-
          (sum by (job, protocol) (increase(drover_port_requests_total{protocol!="native", result="server_error"}[5m])) >= 5)
          / sum by (job, protocol) (increase(drover_port_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Over 5% of {{ $labels.protocol }} commands fail through no fault of the clients. Run `drover health`."

      - alert: DroverPortSlow
        expr: histogram_quantile(0.95, sum by (job, protocol, le) (rate(drover_port_request_duration_seconds_bucket[5m]))) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 5% of {{ $labels.protocol }} commands take over 0.8 s. Run `drover slow`."

      - alert: DroverTokenExpiring
        expr: max by (job, user, token) (drover_token_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Token {{ $labels.token }} of {{ $labels.user }} is in use, and expires soon or has expired. Run `drover health`."

      - alert: DroverBacklogDeep
        expr: max by (job, keyspace, queue) (drover_queue_depth) > 10000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} in {{ $labels.keyspace }} has over 10,000 messages. Check its consumers."

      - alert: DroverBacklogOld
        expr: max by (job, keyspace, queue) (drover_queue_oldest_age_seconds) > 30 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} in {{ $labels.keyspace }} has a message that is over 30 minutes old. Check its consumers."

      - alert: DroverLeasesOverdue
        expr: max by (job) (drover_etcd_lease_overdue_seconds) > 2 * 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "An etcd lease has ended but keeps its keys and locks. Run `drover health`."

      - alert: DroverBackupOld
        expr: >-
          time() - max by (job, repository) (drover_backup_last_success_timestamp_seconds)
          > max by (job, repository) (3 * drover_backup_period_seconds or 0 * drover_backup_last_success_timestamp_seconds + 2 * 86400)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The backups of {{ $labels.repository }} have stopped. Run `drover backup status`."

      - alert: DroverStandbyBehind
        expr: max by (job) (drover_standby_lag_seconds) > max by (job) (drover_standby_lag_limit_seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The standby is {{ $value | humanizeDuration }} behind. Run `drover standby status`."

      - alert: DroverStandbyFailing
        expr: max by (job) (drover_standby_failing) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The standby's follower has stopped or keeps failing. Run `drover standby status`."

      - alert: DroverQuotaFilling
        expr: max by (job, keyspace) (drover_keyspace_quota_used_bytes / drover_keyspace_quota_bytes) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Keyspace {{ $labels.keyspace }} uses over 80% of its quota. Delete data or run `drover keyspace quota`."

      # While consumers run, the use keeps dipping below the quota.
      - alert: DroverQuotaFull
        expr: max by (job, keyspace) (max_over_time(drover_keyspace_quota_used_bytes[1m]) / drover_keyspace_quota_bytes) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Keyspace {{ $labels.keyspace }} has reached its quota and refuses writes. Delete data or run `drover keyspace quota`."
