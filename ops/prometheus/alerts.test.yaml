# What alerts.yaml makes of made-up figures: `promtool test rules alerts.test.yaml`. Each test says all that fires.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster wakes nobody
    interval: 1m
    input_series:
      - series: 'up{job="althing", instance="a"}'
        values: '1x120'
      - series: 'up{job="althing", instance="b"}'
        values: '1x120'
      - series: 'up{job="althing", instance="c"}'
        values: '1x120'
      - series: 'etcd_server_has_leader{job="althing", instance="a"}'
        values: '1x120'
      - series: 'etcd_server_has_leader{job="althing", instance="b"}'
        values: '1x120'
      - series: 'etcd_server_has_leader{job="althing", instance="c"}'
        values: '1x120'
      - series: 'etcd_server_leader_changes_seen_total{job="althing", instance="a"}'
        values: '1x120'
      - series: 'etcd_server_leader_changes_seen_total{job="althing", instance="b"}'
        values: '1x120'
      - series: 'etcd_server_leader_changes_seen_total{job="althing", instance="c"}'
        values: '1x120'
      - series: 'etcd_network_active_peers{job="althing", instance="a", Remote="x"}'
        values: '1x120'
      - series: 'etcd_network_active_peers{job="althing", instance="b", Remote="x"}'
        values: '1x120'
      - series: 'etcd_network_active_peers{job="althing", instance="c", Remote="x"}'
        values: '1x120'
      - series: 'althing_recovering{job="althing", instance="a"}'
        values: '0x120'
      - series: 'althing_recovering{job="althing", instance="b"}'
        values: '0x120'
      - series: 'althing_recovering{job="althing", instance="c"}'
        values: '0x120'
      - series: 'etcd_server_proposals_committed_total{job="althing", instance="a"}'
        values: '0+6000x120'
      - series: 'etcd_server_proposals_committed_total{job="althing", instance="b"}'
        values: '0+6000x120'
      - series: 'etcd_server_proposals_committed_total{job="althing", instance="c"}'
        values: '0+6000x120'
      - series: 'etcd_server_proposals_applied_total{job="althing", instance="a"}'
        values: '0+6000x120'
      - series: 'etcd_server_proposals_applied_total{job="althing", instance="b"}'
        values: '0+6000x120'
      - series: 'etcd_server_proposals_applied_total{job="althing", instance="c"}'
        values: '0+6000x120'
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="althing", instance="a"}'
        values: '1000000+100x120'
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="althing", instance="b"}'
        values: '1000000+100x120'
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="althing", instance="c"}'
        values: '1000000+100x120'
      - series: 'etcd_server_quota_backend_bytes{job="althing", instance="a"}'
        values: '2147483648x120'
      - series: 'etcd_server_quota_backend_bytes{job="althing", instance="b"}'
        values: '2147483648x120'
      - series: 'etcd_server_quota_backend_bytes{job="althing", instance="c"}'
        values: '2147483648x120'
      - series: 'althing_state_mismatches_total{job="althing", instance="a"}'
        values: '0x120'
      - series: 'althing_state_mismatches_total{job="althing", instance="b"}'
        values: '0x120'
      - series: 'althing_state_mismatches_total{job="althing", instance="c"}'
        values: '0x120'
      - series: 'althing_clock_timestamp_seconds{job="althing", instance="a"}'
        values: '0+60x120'
      - series: 'althing_clock_timestamp_seconds{job="althing", instance="b"}'
        values: '0+60x120'
      - series: 'althing_clock_timestamp_seconds{job="althing", instance="c"}'
        values: '0+60x120'
      - series: 'althing_certificate_expiry_timestamp_seconds{job="althing", instance="a", port="client"}'
        values: '8000000x120'
      - series: 'althing_certificate_expiry_timestamp_seconds{job="althing", instance="b", port="client"}'
        values: '8000000x120'
      - series: 'althing_certificate_expiry_timestamp_seconds{job="althing", instance="c", port="client"}'
        values: '8000000x120'
      - series: 'os_fd_used{job="althing", instance="a"}'
        values: '100x120'
      - series: 'os_fd_used{job="althing", instance="b"}'
        values: '100x120'
      - series: 'os_fd_used{job="althing", instance="c"}'
        values: '100x120'
      - series: 'os_fd_limit{job="althing", instance="a"}'
        values: '1024x120'
      - series: 'os_fd_limit{job="althing", instance="b"}'
        values: '1024x120'
      - series: 'os_fd_limit{job="althing", instance="c"}'
        values: '1024x120'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples: []
  - name: one of three members is down
    interval: 1m
    input_series:
      - series: 'up{job="althing", instance="a"}'
        values: '1x30'
      - series: 'up{job="althing", instance="b"}'
        values: '1x30'
      - series: 'up{job="althing", instance="c"}'
        values: '0x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="AlthingMemberDown", severity="warning"}'
            value: 1
  - name: two of three members are down
    interval: 1m
    input_series:
      - series: 'up{job="althing", instance="a"}'
        values: '1x30'
      - series: 'up{job="althing", instance="b"}'
        values: '0x30'
      - series: 'up{job="althing", instance="c"}'
        values: '0x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="AlthingQuorumLost", severity="critical"}'
            value: 1
  - name: a member without a leader
    interval: 1m
    input_series:
      - series: 'etcd_server_has_leader{job="althing", instance="a"}'
        values: '0x5'
      - series: 'etcd_server_has_leader{job="althing", instance="b"}'
        values: '1x5'
      - series: 'etcd_server_has_leader{job="althing", instance="c"}'
        values: '1x5'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - labels: '{alertname="AlthingNoLeader", severity="critical"}'
            value: 1
  - name: a rolling restart of five members hands the leadership on five times
    interval: 1m
    input_series:
      - series: 'etcd_server_leader_changes_seen_total{job="althing", instance="a"}'
        values: '1x15 1 2 3 4 5x15'
      - series: 'etcd_server_leader_changes_seen_total{job="althing", instance="e"}'
        values: '1x15 2 3 4 5 1x15'
      - series: 'althing_anomaly_leader_changes_total{job="althing", instance="a"}'
        values: '0x35'
      - series: 'althing_anomaly_leader_changes_total{job="althing", instance="e"}'
        values: '0x35'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 27m
        exp_samples: []
  - name: leaders come and go
    interval: 1m
    input_series:
      - series: 'althing_anomaly_leader_changes_total{job="althing", instance="a"}'
        values: '1+1x30'
      - series: 'althing_anomaly_leader_changes_total{job="althing", instance="b"}'
        values: '1+1x30'
      - series: 'althing_anomaly_leader_changes_total{job="althing", instance="c"}'
        values: '1+1x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingManyLeaderChanges", severity="warning"}'
            value: 1
  - name: a member that Prometheus reaches, and its peers do not
    interval: 1m
    input_series:
      - series: 'up{job="althing", instance="a"}'
        values: '1x30'
      - series: 'up{job="althing", instance="b"}'
        values: '1x30'
      - series: 'up{job="althing", instance="c"}'
        values: '1x30'
      - series: 'etcd_network_active_peers{job="althing", instance="a", Remote="b"}'
        values: '0x30'
      - series: 'etcd_network_active_peers{job="althing", instance="b", Remote="c"}'
        values: '1x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="AlthingPeersCutOff", severity="warning"}'
            value: 1
  - name: a member that waits for its repair
    interval: 1m
    input_series:
      - series: 'althing_recovering{job="althing", instance="a"}'
        values: '1x30'
      - series: 'althing_recovering{job="althing", instance="b"}'
        values: '0x30'
      - series: 'althing_recovering{job="althing", instance="c"}'
        values: '0x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="AlthingMemberRecovering", severity="warning"}'
            value: 1
  - name: a member that does not keep up
    interval: 1m
    input_series:
      - series: 'etcd_server_proposals_committed_total{job="althing", instance="a"}'
        values: '50000x30'
      - series: 'etcd_server_proposals_committed_total{job="althing", instance="b"}'
        values: '50000x30'
      - series: 'etcd_server_proposals_committed_total{job="althing", instance="c"}'
        values: '50000x30'
      - series: 'etcd_server_proposals_applied_total{job="althing", instance="a"}'
        values: '50000x30'
      - series: 'etcd_server_proposals_applied_total{job="althing", instance="b"}'
        values: '49990x30'
      - series: 'etcd_server_proposals_applied_total{job="althing", instance="c"}'
        values: '20000x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="AlthingMemberBehind", severity="warning"}'
            value: 1
  - name: three in a hundred requests fail
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{job="althing", instance="a", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary", grpc_code="OK"}'
        values: '0+97x40'
      - series: 'grpc_server_handled_total{job="althing", instance="a", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary", grpc_code="Unavailable"}'
        values: '0+3x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingRequestsFail", severity="warning"}'
            value: 1
  - name: ten in a hundred requests fail
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{job="althing", instance="a", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary", grpc_code="OK"}'
        values: '0+90x40'
      - series: 'grpc_server_handled_total{job="althing", instance="a", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary", grpc_code="ResourceExhausted"}'
        values: '0+10x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - labels: '{alertname="AlthingRequestsFail", severity="critical"}'
            value: 1
  - name: what clients get wrong is no failure of the cluster
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{job="althing", instance="a", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary", grpc_code="OK"}'
        values: '0+90x40'
      - series: 'grpc_server_handled_total{job="althing", instance="a", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary", grpc_code="InvalidArgument"}'
        values: '0+10x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: two in a hundred writes take a quarter of a second
    interval: 1m
    input_series:
      - series: 'grpc_server_handling_seconds_bucket{job="althing", instance="a", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary", le="0.1"}'
        values: '0+98x40'
      - series: 'grpc_server_handling_seconds_bucket{job="althing", instance="a", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary", le="0.25"}'
        values: '0+100x40'
      - series: 'grpc_server_handling_seconds_bucket{job="althing", instance="a", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary", le="+Inf"}'
        values: '0+100x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingRequestsSlow", severity="critical"}'
            value: 1
  - name: whoever waits for a lock may wait
    interval: 1m
    input_series:
      - series: 'grpc_server_handling_seconds_bucket{job="althing", instance="a", grpc_service="v3lockpb.Lock", grpc_method="Lock", grpc_type="unary", le="0.1"}'
        values: '0+1x40'
      - series: 'grpc_server_handling_seconds_bucket{job="althing", instance="a", grpc_service="v3lockpb.Lock", grpc_method="Lock", grpc_type="unary", le="10"}'
        values: '0+100x40'
      - series: 'grpc_server_handling_seconds_bucket{job="althing", instance="a", grpc_service="v3lockpb.Lock", grpc_method="Lock", grpc_type="unary", le="+Inf"}'
        values: '0+100x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: one command is slow, beside a quick, a blocking and a rare one
    interval: 1m
    input_series:
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="eval", blocking="false", le="0.1"}'
        values: '0+90x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="eval", blocking="false", le="1"}'
        values: '0+100x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="eval", blocking="false", le="+Inf"}'
        values: '0+100x40'
      - series: 'althing_operation_duration_seconds_count{job="althing", instance="a", protocol="redis", operation="eval", blocking="false"}'
        values: '0+100x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="get", blocking="false", le="0.1"}'
        values: '0+9000x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="get", blocking="false", le="1"}'
        values: '0+9000x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="get", blocking="false", le="+Inf"}'
        values: '0+9000x40'
      - series: 'althing_operation_duration_seconds_count{job="althing", instance="a", protocol="redis", operation="get", blocking="false"}'
        values: '0+9000x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="blpop", blocking="true", le="0.1"}'
        values: '0+0x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="blpop", blocking="true", le="1"}'
        values: '0+100x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="blpop", blocking="true", le="+Inf"}'
        values: '0+100x40'
      - series: 'althing_operation_duration_seconds_count{job="althing", instance="a", protocol="redis", operation="blpop", blocking="true"}'
        values: '0+100x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="keys", blocking="false", le="0.1"}'
        values: '0+0x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="keys", blocking="false", le="1"}'
        values: '0+1x40'
      - series: 'althing_operation_duration_seconds_bucket{job="althing", instance="a", protocol="redis", operation="keys", blocking="false", le="+Inf"}'
        values: '0+1x40'
      - series: 'althing_operation_duration_seconds_count{job="althing", instance="a", protocol="redis", operation="keys", blocking="false"}'
        values: '0+1x40'
    promql_expr_test:
      - expr: count by (alertname, operation) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingOperationSlow", operation="eval"}'
            value: 1
  - name: one command fails, and another is rejected
    interval: 1m
    input_series:
      - series: 'althing_operation_duration_seconds_count{job="althing", instance="a", protocol="redis", operation="set"}'
        values: '0+100x40'
      - series: 'althing_operation_errors_total{job="althing", instance="a", protocol="redis", operation="set", outcome="failed"}'
        values: '0+10x40'
      - series: 'althing_operation_duration_seconds_count{job="althing", instance="a", protocol="redis", operation="lpush"}'
        values: '0+100x40'
      - series: 'althing_operation_errors_total{job="althing", instance="a", protocol="redis", operation="lpush", outcome="rejected"}'
        values: '0+10x40'
    promql_expr_test:
      - expr: count by (alertname, operation) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingOperationFails", operation="set"}'
            value: 1
  - name: two clusters share a job, and one loses its quorum
    interval: 1m
    input_series:
      - series: 'up{job="althing", cluster="east", instance="a"}'
        values: '1x40'
      - series: 'up{job="althing", cluster="east", instance="b"}'
        values: '1x40'
      - series: 'up{job="althing", cluster="east", instance="c"}'
        values: '1x40'
      - series: 'up{job="althing", cluster="west", instance="a"}'
        values: '1x40'
      - series: 'up{job="althing", cluster="west", instance="b"}'
        values: '0x40'
      - series: 'up{job="althing", cluster="west", instance="c"}'
        values: '0x40'
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingMemberDown", cluster="west"}'
            value: 1
          - labels: '{alertname="AlthingQuorumLost", cluster="west"}'
            value: 1
  - name: writes come to nothing
    interval: 1m
    input_series:
      - series: 'etcd_server_proposals_failed_total{job="althing", instance="a"}'
        values: '0+600x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - labels: '{alertname="AlthingProposalsFail", severity="warning"}'
            value: 1
  - name: a disk that takes most of a second
    interval: 1m
    input_series:
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="althing", instance="a", le="0.512"}'
        values: '0+90x40'
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="althing", instance="a", le="1.024"}'
        values: '0+100x40'
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="althing", instance="a", le="+Inf"}'
        values: '0+100x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingDiskSlow", severity="warning"}'
            value: 1
  - name: a disk that takes seconds
    interval: 1m
    input_series:
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="althing", instance="a", le="1.024"}'
        values: '0+50x40'
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="althing", instance="a", le="4.096"}'
        values: '0+100x40'
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="althing", instance="a", le="+Inf"}'
        values: '0+100x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingDiskSlow", severity="critical"}'
            value: 1
          - labels: '{alertname="AlthingDiskSlow", severity="warning"}'
            value: 1
  - name: a state engine that takes long
    interval: 1m
    input_series:
      - series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="althing", instance="a", le="0.256"}'
        values: '0+50x40'
      - series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="althing", instance="a", le="0.512"}'
        values: '0+100x40'
      - series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="althing", instance="a", le="+Inf"}'
        values: '0+100x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingStateSlow", severity="warning"}'
            value: 1
  - name: a peer that is far away
    interval: 1m
    input_series:
      - series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="althing", instance="a", To="b", le="0.1024"}'
        values: '0+50x40'
      - series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="althing", instance="a", To="b", le="0.4096"}'
        values: '0+100x40'
      - series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="althing", instance="a", To="b", le="+Inf"}'
        values: '0+100x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="AlthingPeersSlow", severity="warning"}'
            value: 1
  - name: a clock that is three seconds late
    interval: 1m
    input_series:
      - series: 'althing_clock_timestamp_seconds{job="althing", instance="a"}'
        values: '-3+60x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="AlthingClockOff", severity="warning"}'
            value: 1
  - name: a process that soon can open nothing
    interval: 1m
    input_series:
      - series: 'os_fd_used{job="althing", instance="a"}'
        values: '900x30'
      - series: 'os_fd_limit{job="althing", instance="a"}'
        values: '1024x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="AlthingFewFileDescriptors", severity="warning"}'
            value: 1
  - name: a store that is nearly as large as it may be
    interval: 1m
    input_series:
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="althing", instance="a"}'
        values: '970x30'
      - series: 'etcd_server_quota_backend_bytes{job="althing", instance="a"}'
        values: '1000x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="AlthingQuotaNearlyFull", severity="critical"}'
            value: 1
  - name: a store that merges take below its quota again and again
    interval: 1m
    input_series:
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="althing", instance="a"}'
        values: '1010x5 900x1 1010x5 900x1 1010x5'
      - series: 'etcd_server_quota_backend_bytes{job="althing", instance="a"}'
        values: '1000x30'
    promql_expr_test:
      - expr: count by (severity) (ALERTS{alertname="AlthingQuotaNearlyFull", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{severity="critical"}'
            value: 1
  - name: a store that was nearly full for a moment
    interval: 1m
    input_series:
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="althing", instance="a"}'
        values: '970x1 600x30'
      - series: 'etcd_server_quota_backend_bytes{job="althing", instance="a"}'
        values: '1000x30'
    promql_expr_test:
      - expr: ALERTS{alertname="AlthingQuotaNearlyFull", alertstate="firing"}
        eval_time: 10m
        exp_samples: []
  - name: a store that will be too large within hours
    interval: 1m
    input_series:
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="althing", instance="a"}'
        values: '1000+10x60'
      - series: 'etcd_server_quota_backend_bytes{job="althing", instance="a"}'
        values: '2500x60'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - labels: '{alertname="AlthingQuotaSoonFull", severity="warning"}'
            value: 1
  - name: a store without a quota may be of any size
    interval: 1m
    input_series:
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="althing", instance="a"}'
        values: '1000+1000x60'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples: []
  - name: members that hold different states
    interval: 1m
    input_series:
      - series: 'althing_state_mismatches_total{job="althing", instance="a"}'
        values: '0x3 1x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="AlthingStatesDiffer", severity="critical"}'
            value: 1
  - name: a damaged state, until an hour after its rebuild
    interval: 1m
    input_series:
      - series: 'althing_state_damaged{job="althing", instance="a"}'
        values: '0x3 1x3 0x90'
      - series: 'althing_state_rebuilds_total{job="althing", instance="a"}'
        values: '0x7 1x90'
      - series: 'process_start_time_seconds{job="althing", instance="a"}'
        values: '0x100'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="AlthingStateDamaged", severity="warning"}'
            value: 1
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - labels: '{alertname="AlthingStateDamaged", severity="warning"}'
            value: 1
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples: []
  - name: damage that the scrub found
    interval: 1m
    input_series:
      - series: 'althing_scrub_damage_total{job="althing", instance="a"}'
        values: '0x3 1x30'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="AlthingLogDamaged", severity="warning"}'
            value: 1
  - name: damage that a start found, until an hour later
    interval: 1m
    input_series:
      - series: 'althing_log_damaged_at_start{job="althing", instance="a"}'
        values: '2x100'
      - series: 'process_start_time_seconds{job="althing", instance="a"}'
        values: '0x100'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="AlthingLogDamaged", severity="warning"}'
            value: 1
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples:
          - labels: '{alertname="AlthingLogDamaged", severity="warning"}'
            value: 1
  - name: a certificate that is good for three days
    interval: 1m
    input_series:
      - series: 'althing_certificate_expiry_timestamp_seconds{job="althing", instance="a", port="client"}'
        values: '260000x5'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - labels: '{alertname="AlthingCertificateExpires", severity="warning"}'
            value: 1
  - name: a certificate that is good for an hour
    interval: 1m
    input_series:
      - series: 'althing_certificate_expiry_timestamp_seconds{job="althing", instance="a", port="client"}'
        values: '3600x5'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - labels: '{alertname="AlthingCertificateExpires", severity="critical"}'
            value: 1
          - labels: '{alertname="AlthingCertificateExpires", severity="warning"}'
            value: 1
  - name: a message that waits, and is then set aside
    interval: 1m
    input_series:
      - series: 'althing_outbox_oldest_message_seconds{job="althing", instance="a"}'
        values: '10 70 130 190 0 0'
      - series: 'althing_outbox_set_aside_messages{job="althing", instance="a"}'
        values: '0 0 0 0 1 1'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="AlthingOutboxBehind", severity="warning"}'
            value: 1
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - labels: '{alertname="AlthingMessagesSetAside", severity="warning"}'
            value: 1

  - name: a branch that stays prepared, then turns out to have been rolled back by hand
    interval: 1m
    input_series:
      - series: 'althing_transaction_oldest_prepared_seconds{job="althing", instance="a", participant="resource orders"}'
        values: '0 60 120 180 0 0'
      - series: 'althing_transactions_heuristic{job="althing", instance="a"}'
        values: '0 0 0 0 1 1'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="AlthingBranchStaysPrepared", severity="critical"}'
            value: 1
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="AlthingHeuristicDamage", severity="critical"}'
            value: 1
  - name: a gateway with a healthy route, a failing route and a lost store
    interval: 1m
    input_series:
      - series: 'althing_gateway_requests_total{job="althing", instance="a", route="good", code="2xx"}'
        values: '0+1000x10'
      - series: 'althing_gateway_requests_total{job="althing", instance="a", route="good", code="5xx"}'
        values: '0+10x10'
      - series: 'althing_gateway_requests_total{job="althing", instance="a", route="bad", code="5xx"}'
        values: '0+10x10'
      - series: 'althing_gateway_backends{job="althing", instance="a", route="good", pool="replicas", state="available"}'
        values: '0x10'
      - series: 'althing_gateway_backends{job="althing", instance="a", route="bad", pool="all", state="available"}'
        values: '2 0x9'
      - series: 'althing_gateway_breaker_state{job="althing", instance="a", route="bad", pool="all"}'
        values: '0 2 1 2x7'
      - series: 'althing_gateway_store_connected{job="althing", instance="a"}'
        values: '1 0x9'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - labels: '{alertname="AlthingGatewayErrors", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingGatewayNoBackends", severity="critical"}'
            value: 1
          - labels: '{alertname="AlthingGatewayBreakerOpen", severity="critical"}'
            value: 1
          - labels: '{alertname="AlthingGatewayLostTheStore", severity="warning"}'
            value: 1
  - name: a registry with a degraded service, a dead one, failing DNS and a rejected xDS response
    interval: 1m
    input_series:
      - series: 'althing_registry_instances{job="althing", instance="a", service="degraded", status="passing"}'
        values: '0x10'
      - series: 'althing_registry_instances{job="althing", instance="a", service="degraded", status="warning"}'
        values: '1x10'
      - series: 'althing_registry_instances{job="althing", instance="a", service="dead", status="passing"}'
        values: '2 0x9'
      - series: 'althing_registry_instances{job="althing", instance="a", service="dead", status="critical"}'
        values: '0 2x9'
      - series: 'althing_registry_dns_failures_total{job="althing", instance="a"}'
        values: '0+5x10'
      - series: 'althing_registry_xds_rejections_total{job="althing", instance="a"}'
        values: '0x4 1x5'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - labels: '{alertname="AlthingServiceDown", severity="critical"}'
            value: 1
          - labels: '{alertname="AlthingDnsFailing", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingXdsRejected", severity="warning"}'
            value: 1
  - name: a machine keeps gossiping with another key
    interval: 1m
    input_series:
      - series: 'althing_gossip_rejected_datagrams_total{job="althing", instance="a"}'
        values: '0+60x15'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - labels: '{alertname="AlthingGossipRejected", severity="warning"}'
            value: 1
  - name: a keyspace has no leader, and another is nearly full
    interval: 1m
    input_series:
      - series: 'althing_group_has_leader{job="althing", instance="a", keyspace="events", shard="0"}'
        values: '0x15'
      - series: 'althing_group_size_bytes{job="althing", instance="a", keyspace="system", shard="0"}'
        values: '96x15'
      - series: 'althing_group_quota_bytes{job="althing", instance="a", keyspace="system", shard="0"}'
        values: '100x15'
    promql_expr_test:
      - expr: count by (alertname, keyspace) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - labels: '{alertname="AlthingKeyspaceNoLeader", keyspace="events"}'
            value: 1
          - labels: '{alertname="AlthingKeyspaceNearlyFull", keyspace="system"}'
            value: 1
  - name: a Redis keyspace keeps refusing writes, and another connections
    interval: 1m
    input_series:
      - series: 'althing_redis_oom_errors_total{job="althing", instance="a", keyspace="redis"}'
        values: '0+10x15'
      - series: 'althing_redis_oom_errors_total{job="althing", instance="a", keyspace="cache"}'
        values: '7x15'
      - series: 'althing_redis_rejected_connections_total{job="althing", instance="a", keyspace="cache"}'
        values: '0+1x15'
    promql_expr_test:
      - expr: count by (alertname, keyspace) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, keyspace) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - labels: '{alertname="AlthingRedisOutOfMemory", keyspace="redis"}'
            value: 1
          - labels: '{alertname="AlthingRedisRejectsConnections", keyspace="cache"}'
            value: 1
  - name: a fallback has gone, and another is missed only by a member that is cut off
    interval: 1m
    input_series:
      - series: 'althing_redis_fallback_current{job="althing", instance="a", keyspace="jobs"}'
        values: '0x15'
      - series: 'althing_redis_fallback_current{job="althing", instance="a", keyspace="cache"}'
        values: '0x15'
      - series: 'althing_redis_fallback_current{job="althing", instance="b", keyspace="cache"}'
        values: '1x15'
    promql_expr_test:
      - expr: count by (alertname, keyspace) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - labels: '{alertname="AlthingRedisFallbackNotCurrent", keyspace="jobs"}'
            value: 1
  - name: each event of the monitor fires under its cause, and stops ten minutes later
    interval: 1m
    input_series:
      - series: 'althing_anomaly_events_total{job="althing", instance="a", kind="anomaly", cause="slow_disk"}'
        values: '0x4 1x20'
      - series: 'althing_anomaly_events_total{job="althing", instance="a", kind="anomaly", cause="member_down"}'
        values: '3x25'
      - series: 'althing_anomaly_events_total{job="althing", instance="a", kind="intrusion", cause="failed_logins"}'
        values: '0x4 1x20'
    promql_expr_test:
      - expr: count by (alertname, cause) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, cause) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="AlthingAnomaly", cause="slow_disk"}'
            value: 1
          - labels: '{alertname="AlthingPossibleIntrusion", cause="failed_logins"}'
            value: 1
      - expr: count by (alertname, cause) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
  - name: a keyspace is damaged, and another has diverged
    interval: 1m
    input_series:
      - series: 'althing_group_log_damage_total{job="althing", instance="a", keyspace="events", shard="0"}'
        values: '0x4 1x5'
      - series: 'althing_group_state_mismatches_total{job="althing", instance="a", keyspace="redis", shard="1"}'
        values: '0x4 1x5'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="AlthingKeyspaceDamaged", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingKeyspaceStatesDiffer", severity="critical"}'
            value: 1
  - name: deadlocks, a database that cannot be scanned, a stuck saga and a failing collector
    interval: 1m
    input_series:
      - series: 'althing_lock_deadlocks_total{job="althing", instance="a"}'
        values: '0+1x40'
      - series: 'althing_transaction_scan_failing{job="althing", instance="a", participant="orders"}'
        values: '1x40'
      - series: 'althing_dtm_retrying_transactions{job="althing", instance="a"}'
        values: '2x40'
      - series: 'althing_trace_export_dropped_spans_total{job="althing", instance="a"}'
        values: '0+100x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - labels: '{alertname="AlthingLockDeadlocks", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingRecoveryScanFails", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingSagaKeepsRetrying", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingTraceExportFails", severity="warning"}'
            value: 1
  - name: a ZooKeeper keyspace loses sessions, fails writes and is nearly full
    interval: 1m
    input_series:
      - series: 'althing_zookeeper_sessions_expired_total{job="althing", instance="a", keyspace="zookeeper"}'
        values: '0+2x15'
      - series: 'althing_zookeeper_unavailable_total{job="althing", instance="a", keyspace="zookeeper"}'
        values: '0+1x15'
      - series: 'althing_group_size_bytes{job="althing", instance="a", keyspace="zookeeper", shard="0"}'
        values: '96x15'
      - series: 'althing_group_quota_bytes{job="althing", instance="a", keyspace="zookeeper", shard="0"}'
        values: '100x15'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - labels: '{alertname="AlthingZooKeeperSessionsExpire", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingZooKeeperUnavailable", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingKeyspaceNearlyFull", severity="critical"}'
            value: 1
  - name: one eventual keyspace has every fault, and a healthy one without a quota has none
    interval: 1m
    input_series:
      - series: 'althing_eventual_partitions_unavailable{job="althing", instance="a", keyspace="cart"}'
        values: '1x40'
      - series: 'althing_eventual_replicas{job="althing", instance="a", keyspace="cart"}'
        values: '3x40'
      - series: 'althing_eventual_members{job="althing", instance="a", keyspace="cart"}'
        values: '2x40'
      - series: 'althing_eventual_hints{job="althing", instance="a", keyspace="cart"}'
        values: '5000x40'
      - series: 'althing_eventual_size_bytes{job="althing", instance="a", keyspace="cart"}'
        values: '96x40'
      - series: 'althing_eventual_quota_bytes{job="althing", instance="a", keyspace="cart"}'
        values: '100x40'
      - series: 'althing_eventual_partitions_unavailable{job="althing", instance="a", keyspace="well"}'
        values: '0x40'
      - series: 'althing_eventual_replicas{job="althing", instance="a", keyspace="well"}'
        values: '3x40'
      - series: 'althing_eventual_members{job="althing", instance="a", keyspace="well"}'
        values: '5x40'
      - series: 'althing_eventual_hints{job="althing", instance="a", keyspace="well"}'
        values: '10x40'
      - series: 'althing_eventual_size_bytes{job="althing", instance="a", keyspace="well"}'
        values: '96x40'
      - series: 'althing_eventual_quota_bytes{job="althing", instance="a", keyspace="well"}'
        values: '0x40'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - labels: '{alertname="AlthingEventualUnavailable", severity="critical"}'
            value: 1
          - labels: '{alertname="AlthingEventualTooFewMembers", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingEventualHintsPileUp", severity="warning"}'
            value: 1
          - labels: '{alertname="AlthingEventualNearlyFull", severity="critical"}'
            value: 1

  - name: a condition that lasts fires with its own severity
    interval: 1m
    input_series:
      - series: 'althing_condition{job="althing", instance="a", name="replica_stalled", severity="critical", keyspace="redis"}'
        values: '1x20'
      - series: 'althing_condition{job="althing", instance="a", name="clock_wrong", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="AlthingCondition", severity="critical"}'
            value: 1
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="AlthingCondition", severity="critical"}'
            value: 1
          - labels: '{alertname="AlthingCondition", severity="warning"}'
            value: 1
