# For each rule of alerts.yml, the instance "bad" must fire and "good", a near miss, must not.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a cluster whose pods are all gone, and one whose pod is replaced
    interval: 1m
    input_series:
      - {series: 'up{cluster="c", instance="bad", job="ringfort"}', values: 1 1 stale}
      - {series: 'up{cluster="d", instance="old", job="ringfort"}', values: 1 1 stale}
      - {series: 'up{cluster="d", instance="good", job="ringfort"}', values: _x3 1x60}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortClusterMissing", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{cluster="c"}', value: 1}]

  - name: no target was ever found
    interval: 1m
    input_series:
      - {series: 'up{cluster="c", instance="other", job="postgres"}', values: 1x5}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortClusterMissing", alertstate="firing"})
        eval_time: 4m
        exp_samples: [{labels: '{}', value: 1}]

  - name: a member without a pod, and a node that has left
    interval: 1m
    input_series:
      - {series: 'ringfort_cluster_nodes{cluster="c", instance="bad"}', values: 2x9}
      - {series: 'ringfort_serving{cluster="c", instance="bad"}', values: 1x9}
      - {series: 'ringfort_serving{cluster="c", instance="gone"}', values: 1 1 stale}
      - {series: 'ringfort_cluster_nodes{cluster="d", instance="good"}', values: 2 1x8}
      - {series: 'ringfort_serving{cluster="d", instance="good"}', values: 1x9}
      - {series: 'ringfort_serving{cluster="d", instance="gone"}', values: 1 1 stale}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortNodeMissing", alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]

  - name: the last proxy is gone, or one of two
    interval: 1m
    input_series:
      - {series: 'ringfort_build_info{cluster="c", instance="bad", role="proxy"}', values: 1 stale}
      - {series: 'ringfort_build_info{cluster="d", instance="gone", role="proxy"}', values: 1 stale}
      - {series: 'ringfort_build_info{cluster="d", instance="good", role="proxy"}', values: 1x5}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortProxiesMissing", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]

  - name: processes that end after writes under acknowledge leader
    interval: 1m
    input_series:
      - {series: 'ringfort_leader_acknowledged_writes_total{cluster="c", instance="dead", port="proxy"}', values: 0+9x3 stale}
      - {series: 'ringfort_uptime_seconds{cluster="c", instance="dead"}', values: 60+60x3 stale}
      - {series: 'ringfort_serving{cluster="c", instance="dead"}', values: 1x3 stale}
      - {series: 'ringfort_leader_acknowledged_writes_total{cluster="c", instance="restarted", port="proxy"}', values: 0+9x3 0x5}
      - {series: 'ringfort_uptime_seconds{cluster="c", instance="restarted"}', values: 60+60x3 1+60x5}
      - {series: 'ringfort_serving{cluster="c", instance="restarted"}', values: 1x9}
      - {series: 'ringfort_leader_acknowledged_writes_total{cluster="c", instance="good", port="proxy"}', values: 0+9x9}
      - {series: 'ringfort_uptime_seconds{cluster="c", instance="good"}', values: 1+60x9}
      - {series: 'ringfort_serving{cluster="c", instance="good"}', values: 1x9}
      - {series: 'ringfort_leader_acknowledged_writes_total{cluster="c", instance="majority", port="proxy"}', values: 0x9}
      - {series: 'ringfort_uptime_seconds{cluster="c", instance="majority"}', values: 60+60x3 1+60x5}
      - {series: 'ringfort_serving{cluster="c", instance="majority"}', values: 1x9}
      - {series: 'ringfort_leader_acknowledged_writes_total{cluster="c", instance="proxy", port="proxy"}', values: 0+9x3 stale}
      - {series: 'ringfort_uptime_seconds{cluster="c", instance="proxy"}', values: 60+60x3 stale}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortWritesUnconfirmed", alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{cluster="c", instance="dead"}', value: 1}, {labels: '{cluster="c", instance="restarted"}', value: 1}]

  - name: a process that restarts, and one that stays down
    interval: 1m
    input_series:
      - {series: 'up{cluster="c", instance="bad", job="ringfort"}', values: 0x5}
      - {series: 'up{cluster="c", instance="good", job="ringfort"}', values: 1 1 1 0 0 1}
      - {series: 'up{cluster="c", instance="other", job="postgres"}', values: 0x5}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortProcessDown", alertstate="firing"})
        eval_time: 4m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]

  - name: a cluster of which only the proxy is left
    interval: 1m
    input_series:
      - {series: 'up{cluster="c", instance="proxy", job="ringfort"}', values: 1x5}
      - {series: 'up{cluster="d", instance="good", job="ringfort"}', values: 1x5}
      - {series: 'ringfort_serving{cluster="d", instance="good"}', values: 1x5}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortClusterDown", alertstate="firing"})
        eval_time: 4m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]

  - name: an election, and a lost majority
    interval: 1m
    input_series:
      - {series: 'ringfort_leaderless_replicas{cluster="c", instance="bad"}', values: 0 5 5}
      - {series: 'ringfort_leaderless_replicas{cluster="c", instance="good"}', values: 0 0 5}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortNoLeader", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]

  - name: states that last, and those that pass
    interval: 1m
    input_series:
      - {series: 'ringfort_serving{cluster="c", instance="bad"}', values: 0x12}
      - {series: 'ringfort_serving{cluster="c", instance="good"}', values: 1x5 0x6}
      - {series: 'ringfort_follower_lag_entries{cluster="c", instance="bad"}', values: 5000x12}
      - {series: 'ringfort_follower_lag_entries{cluster="c", instance="good"}', values: 200x12}
      - {series: 'ringfort_disk_slow{cluster="c", instance="bad"}', values: 1x12}
      - {series: 'ringfort_disk_slow{cluster="c", instance="good"}', values: 0x9 1x2}
      - {series: 'ringfort_disk_full{cluster="c", instance="bad"}', values: 0x11 1}
      - {series: 'ringfort_disk_full{cluster="c", instance="good"}', values: 0x12}
      - {series: 'ringfort_node_slow{cluster="c", instance="bad", reason="cpu"}', values: 1x12}
      - {series: 'ringfort_node_slow{cluster="c", instance="good", reason="cpu"}', values: 0x9 1x2}
      - {series: 'ringfort_clock_error_seconds{cluster="c", instance="bad"}', values: -2x12}
      - {series: 'ringfort_clock_error_seconds{cluster="c", instance="good"}', values: 0.1x11 2}
      - {series: 'ringfort_unsynced_age_seconds{cluster="c", instance="bad"}', values: 1x11 15}
      - {series: 'ringfort_unsynced_age_seconds{cluster="c", instance="good"}', values: 1x12}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortNodeSlow", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortClockWrong", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortWritesNotSynced", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortNodeNotServing", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortReplicaLagging", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortDiskSlow", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortDiskFull", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]

  - name: a rolling restart, and constant elections
    interval: 1m
    input_series:
      - {series: 'ringfort_leader_changes_total{cluster="c", instance="bad"}', values: 0+30x30}
      - {series: 'ringfort_leader_changes_total{cluster="c", instance="good"}', values: 0x20 200x9}
      - {series: 'ringfort_replicas{cluster="c", instance="bad"}', values: 64x30}
      - {series: 'ringfort_replicas{cluster="c", instance="good"}', values: 64x30}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortLeadersChanging", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]

  - name: a process that is cut off or out of memory, for long and for a moment
    interval: 1m
    input_series:
      - {series: 'ringfort_cut_off{cluster="c", instance="bad"}', values: 0 1 1}
      - {series: 'ringfort_cut_off{cluster="c", instance="good"}', values: 1 0 1}
      - {series: 'ringfort_out_of_memory{cluster="c", instance="bad"}', values: 0 1 1}
      - {series: 'ringfort_out_of_memory{cluster="c", instance="good"}', values: 1 0 1}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortCutOff", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortOutOfMemory", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]

  - name: a full node, one without a limit, and a cache that evicts
    interval: 1m
    input_series:
      - {series: 'ringfort_replica_data_bytes{cluster="c", instance="bad"}', values: 95x15}
      - {series: 'ringfort_budget_bytes{cluster="c", instance="bad"}', values: 100x15}
      - {series: 'ringfort_evicted_keys_total{cluster="c", instance="bad"}', values: 0x15}
      - {series: 'ringfort_replica_data_bytes{cluster="c", instance="good"}', values: 95x15}
      - {series: 'ringfort_budget_bytes{cluster="c", instance="good"}', values: 0x15}
      - {series: 'ringfort_replica_data_bytes{cluster="d", instance="cache"}', values: 97x15}
      - {series: 'ringfort_budget_bytes{cluster="d", instance="cache"}', values: 100x15}
      - {series: 'ringfort_evicted_keys_total{cluster="d", instance="cache"}', values: 0+10x15}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortMemoryNearlyFull", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]

  - name: counters that rise now, and those that rose long ago
    interval: 1m
    input_series:
      - {series: 'ringfort_connections_rejected_total{cluster="c", instance="bad"}', values: 0x18 1 1}
      - {series: 'ringfort_connections_rejected_total{cluster="c", instance="good"}', values: 0 1x19}
      - {series: 'ringfort_transactions_total{cluster="c", instance="bad", outcome="unknown"}', values: 0x18 1 1}
      - {series: 'ringfort_transactions_total{cluster="c", instance="good", outcome="unknown"}', values: 0 1x19}
      - {series: 'ringfort_leader_acknowledged_lost_total{cluster="c", instance="bad"}', values: 0x18 1 1}
      - {series: 'ringfort_leader_acknowledged_lost_total{cluster="c", instance="good"}', values: 0 1x19}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortConnectionsRejected", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortTransactionsUnknown", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortWritesLost", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]

  - name: a slow GET, and a BLPOP that waits
    interval: 1m
    input_series:
      - {series: 'ringfort_command_duration_seconds_bucket{cluster="c", instance="bad", command="get", le="0.065536"}', values: 0+90x20}
      - {series: 'ringfort_command_duration_seconds_bucket{cluster="c", instance="bad", command="get", le="1.048576"}', values: 0+100x20}
      - {series: 'ringfort_command_duration_seconds_bucket{cluster="c", instance="bad", command="get", le="+Inf"}', values: 0+100x20}
      - {series: 'ringfort_command_duration_seconds_bucket{cluster="c", instance="good", command="get", le="0.065536"}', values: 0+100x20}
      - {series: 'ringfort_command_duration_seconds_bucket{cluster="c", instance="good", command="get", le="1.048576"}', values: 0+100x20}
      - {series: 'ringfort_command_duration_seconds_bucket{cluster="c", instance="good", command="get", le="+Inf"}', values: 0+100x20}
      - {series: 'ringfort_command_duration_seconds_bucket{cluster="c", instance="good", command="blpop", le="0.065536"}', values: 0+0x20}
      - {series: 'ringfort_command_duration_seconds_bucket{cluster="c", instance="good", command="blpop", le="1.048576"}', values: 0+100x20}
      - {series: 'ringfort_command_duration_seconds_bucket{cluster="c", instance="good", command="blpop", le="+Inf"}', values: 0+100x20}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortSlowCommands", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]

  - name: certificates that last 13 and 15 days, and no TLS
    interval: 1m
    input_series:
      - {series: 'ringfort_tls_certificate_expiry_timestamp_seconds{cluster="c", instance="bad"}', values: 1123200x1}
      - {series: 'ringfort_tls_certificate_expiry_timestamp_seconds{cluster="c", instance="good"}', values: 1296000x1}
      - {series: 'ringfort_tls_certificate_expiry_timestamp_seconds{cluster="c", instance="plain"}', values: 0x1}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortCertificateExpiring", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{cluster="c", instance="bad"}', value: 1}]

  - name: a backup that is overdue, and a cluster that never had one
    interval: 1m
    input_series:
      - {series: 'ringfort_last_backup_timestamp_seconds{cluster="c", instance="bad"}', values: 1x1620}
      - {series: 'ringfort_last_backup_timestamp_seconds{cluster="d", instance="good"}', values: 0x1620}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortBackupOld", alertstate="firing"})
        eval_time: 25h
        exp_samples: []
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortBackupOld", alertstate="firing"})
        eval_time: 27h
        exp_samples: [{labels: '{cluster="c"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortBackupMissing", alertstate="firing"})
        eval_time: 25h
        exp_samples: []
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortBackupMissing", alertstate="firing"})
        eval_time: 27h
        exp_samples: [{labels: '{cluster="d"}', value: 1}]

  - name: a feed that lags, has a gap and loses its reader, and one that cuts over
    interval: 1m
    input_series:
      - {series: 'ringfort_feeds{cluster="c", instance="n1"}', values: 1x30}
      - {series: 'ringfort_feed_lag_seconds{cluster="c", instance="n1"}', values: 0x19 60x10}
      - {series: 'ringfort_feed_gaps_total{cluster="c", instance="n1"}', values: 0x19 1x10}
      - {series: 'ringfort_feed_readers{cluster="c", instance="n1"}', values: 1x19 0x10}
      - {series: 'ringfort_feed_readers{cluster="d", instance="n1"}', values: 1x19 0x10}
      - {series: 'ringfort_fenced{cluster="d", instance="n1"}', values: 0x19 1x10}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortFeedBehind", alertstate="firing"})
        eval_time: 18m
        exp_samples: []
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortFeedBehind", alertstate="firing"})
        eval_time: 28m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortFeedGap", alertstate="firing"})
        eval_time: 18m
        exp_samples: []
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortFeedGap", alertstate="firing"})
        eval_time: 28m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortFeedReaderGone", alertstate="firing"})
        eval_time: 18m
        exp_samples: []
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortFeedReaderGone", alertstate="firing"})
        eval_time: 28m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]

  - name: a second site whose import misses one node, and then dies
    interval: 1m
    input_series:
      - {series: 'ringfort_import_lag_seconds{cluster="c", instance="n1"}', values: 0+60x20}
      - {series: 'ringfort_import_lag_seconds{cluster="c", instance="n2"}', values: 0x9 0+60x10}
    promql_expr_test:
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortImportBehind", alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: count by (cluster, instance) (ALERTS{alertname="RingfortImportBehind", alertstate="firing"})
        eval_time: 18m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]

  - name: healing has put a majority into one zone
    interval: 1m
    input_series:
      - {series: 'ringfort_critical_zones{cluster="c", instance="n1"}', values: 0x4 1x40}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="RingfortZoneIsCritical", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
      - expr: count by (cluster) (ALERTS{alertname="RingfortZoneIsCritical", alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]
