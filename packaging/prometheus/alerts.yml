# Alert rules for Ringfort. Every target needs the label `cluster`, and a job whose name begins with "ringfort".
# alerts_test.yml tests them: promtool test rules alerts_test.yml
groups:
  - name: ringfort
    rules:
      # With service discovery, a pod that is gone has no series at all, not even `up`. These three rules notice that.
      - alert: RingfortClusterMissing
        expr: >
          (group by (cluster) (last_over_time(up{job=~"ringfort.*"}[1d])) unless group by (cluster) (up{job=~"ringfort.*"}))
          or on () absent(up{job=~"ringfort.*"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus finds no process of {{ or $labels.cluster "Ringfort" }}. Check the pods and the scrape config.'

      - alert: RingfortNodeMissing
        expr: max by (cluster) (ringfort_cluster_nodes) - count by (cluster) (ringfort_serving) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus has no metrics of {{ $value }} of the nodes of {{ $labels.cluster }}. See `ringfort status`, and the scrape config."

      - alert: RingfortProxiesMissing
        expr: >
          group by (cluster) (last_over_time(ringfort_build_info{role="proxy"}[1d]))
          unless group by (cluster) (ringfort_build_info{role="proxy"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "All separate proxies of {{ $labels.cluster }} are gone. Start one, or silence this for a day if that is intended."

      - alert: RingfortProcessDown
        expr: up{job=~"ringfort.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Start it, and see `ringfort status`."

      - alert: RingfortClusterDown
        expr: group by (cluster) (up{job=~"ringfort.*"}) unless group by (cluster) (ringfort_serving == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.cluster }} serves all its partitions. See `ringfort status`."

      - alert: RingfortNoLeader
        expr: ringfort_leaderless_replicas > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} have no leader. Start the nodes that are down, or see `ringfort recover`."

      - alert: RingfortZoneIsCritical
        expr: max by (cluster) (ringfort_critical_zones) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The loss of one zone would stop partitions of {{ $labels.cluster }}. `ringfort status` names the zone."

      - alert: RingfortNodeNotServing
        expr: ringfort_serving == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs but does not serve. Its /health says why."

      - alert: RingfortCutOff
        expr: ringfort_cut_off == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no leader. Check its network, and see `ringfort status`."

      - alert: RingfortReplicaLagging
        expr: ringfort_follower_lag_entries > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A follower of {{ $labels.instance }} stays behind. `ringfort status` names it; stop no other node."

      # A restart of another node changes each leader at most twice, and usually a third of them.
      - alert: RingfortLeadersChanging
        expr: increase(ringfort_leader_changes_total[30m]) > 10 * (ringfort_replicas > 0)
        labels: {severity: warning}
        annotations:
          summary: "Leaders keep changing, as {{ $labels.instance }} sees it. Look for a node short of CPU, or for packet loss."

      - alert: RingfortDiskFull
        expr: ringfort_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full. Free some space, or grow the volume."

      - alert: RingfortDiskSlow
        expr: ringfort_disk_slow == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is so slow that other nodes lead. Check it, or replace the node."

      - alert: RingfortNodeSlow
        expr: max_over_time(ringfort_node_slow[1m]) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is slow because of its {{ $labels.reason }}. Check the machine, or replace the node."

      - alert: RingfortClockWrong
        expr: abs(ringfort_clock_error_seconds) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the cluster's time by {{ $value | humanizeDuration }}. Set it before another one fails."

      - alert: RingfortWritesNotSynced
        expr: ringfort_unsynced_age_seconds > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has writes that are not synced after {{ $value | humanizeDuration }}. Check its disk."

      - alert: RingfortOutOfMemory
        expr: ringfort_out_of_memory == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is full, and writes get OOM or soon will. Raise maxmemory, or delete keys."

      # A cache that evicts is meant to be full.
      - alert: RingfortMemoryNearlyFull
        expr: >
          ringfort_replica_data_bytes / (ringfort_budget_bytes > 0) > 0.9
          unless on (cluster) increase(ringfort_evicted_keys_total[1h]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its budget. Raise maxmemory, or choose a policy that evicts."

      - alert: RingfortConnectionsRejected
        expr: increase(ringfort_connections_rejected_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns clients away. Look for leaks in CLIENT LIST, or raise maxclients and the limit of open files."

      - alert: RingfortSlowCommands
        expr: >
          histogram_quantile(0.99, sum by (cluster, instance, le) (rate(
            ringfort_command_duration_seconds_bucket{command!~"b[lrz].*|xread.*|wait.*|lock.acquire|config.*|ringfort.*"}[5m]
          ))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One command in a hundred takes over 100 ms at {{ $labels.instance }}. See SLOWLOG GET there."

      - alert: RingfortTransactionsUnknown
        expr: increase(ringfort_transactions_total{outcome="unknown"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.instance }} did not learn whether transactions committed. See `ringfort status`."

      - alert: RingfortWritesLost
        expr: increase(ringfort_leader_acknowledged_lost_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Writes that {{ $labels.instance }} acknowledged may be lost. `CONFIG SET acknowledge majority` prevents that."

      # A node that dies cannot count what its own clients have lost. The metrics do not tell that from a planned stop.
      - alert: RingfortWritesUnconfirmed
        expr: >
          sum by (cluster, instance) (increase(ringfort_leader_acknowledged_writes_total[15m])) > 0
          and on (cluster, instance) (
            last_over_time(ringfort_serving[15m]) unless (ringfort_serving and resets(ringfort_uptime_seconds[15m]) == 0)
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} went away after acknowledging writes as a leader. Unless it stopped as planned, the last may be lost."

      - alert: RingfortCertificateExpiring
        expr: (ringfort_tls_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 14 days, or has expired. Overwrite its files; no restart is needed."

      - alert: RingfortBackupOld
        expr: time() - max by (cluster) (ringfort_last_backup_timestamp_seconds > 0) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The last backup of {{ $labels.cluster }} is over 26 hours old. Run `ringfort backup`, and check its timer."

      # Remove this rule if your clusters need no backup.
      - alert: RingfortBackupMissing
        expr: >
          max by (cluster) (ringfort_last_backup_timestamp_seconds) == 0
          and on (cluster) last_over_time(ringfort_last_backup_timestamp_seconds[1d] offset 26h)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} is over 26 hours old, and has never had a backup. Run `ringfort backup`, and check its timer."

      # The minimum leaves out a node that the feed does not reach.
      - alert: RingfortFeedBehind
        expr: >
          min by (cluster) (ringfort_feed_lag_seconds and ringfort_feeds > 0) > 30
          or max by (cluster) (ringfort_feeds_stopped) > 0
          or min by (cluster) (ringfort_feed_reader_lag_bytes and ringfort_feeds > 0) > 256 * 1024 * 1024
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A feed of {{ $labels.cluster }} has stopped, or it or a reader is far behind. `ringfort status` says why."

      - alert: RingfortImportBehind
        expr: min by (cluster) (ringfort_import_lag_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The second site {{ $labels.cluster }} is over a minute behind. Check its `ringfort import`, and the feed."

      - alert: RingfortFeedGap
        expr: >
          max by (cluster) (ringfort_feed_gaps_total)
          > max by (cluster) (ringfort_feed_gaps_total offset 15m and ringfort_feeds offset 15m > 0)
        labels: {severity: warning}
        annotations:
          summary: "A feed of {{ $labels.cluster }} had a gap, so its readers copy again. `ringfort status` names the cause."

      # Only readers that have stayed for ten minutes count, unlike `redis-cli --rdb`.
      - alert: RingfortFeedReaderGone
        expr: >
          max by (cluster) (ringfort_feed_readers)
          < max by (cluster) (max_over_time(min_over_time(ringfort_feed_readers[10m])[1d:5m]))
          unless on (cluster) ringfort_fenced == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A replica or second site no longer follows {{ $labels.cluster }}. Check it, and `ringfort feed`."
