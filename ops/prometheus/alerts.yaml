# Alerts about an Althing cluster, for Prometheus: `rule_files: [alerts.yaml]`.
#
# A cluster is one job, whose name contains "althing" or "etcd"; each member is an instance of it. If several clusters share a job, give
# their targets the label `cluster`. The conditions and thresholds are those of etcd's usual alerts.
# The annotation `runbook` says what to do. See docs/operating/health.md.
# `promtool test rules alerts.test.yaml` tests all of them.
groups:
  - name: althing-availability
    rules:
      - alert: AlthingMemberDown
        expr: count by (cluster, job) (up{job=~".*(althing|etcd).*"} == 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} member(s) of {{ $labels.job }}{{ with $labels.cluster }} ({{ . }}){{ end }} are down."
          runbook: >-
            `althing status` shows which. On its machine, `journalctl -u althing -n 50` shows why it exited and what to do. If the
            machine is permanently lost: `althing members remove ID`, then `althing members add`.

      - alert: AlthingQuorumLost
        expr: >-
          sum by (cluster, job) (up{job=~".*(althing|etcd).*"}) < (count by (cluster, job) (up{job=~".*(althing|etcd).*"}) + 1) / 2
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.cluster }} ({{ . }}){{ end }} has {{ $value }} member(s) left: too few to serve."
          runbook: >-
            Restart the members that are down, with their existing data: `systemctl start althing`. Only if a majority is permanently
            lost, run `althing repair-quorum` on a survivor; it first shows what may be lost.

      - alert: AlthingNoLeader
        expr: etcd_server_has_leader{job=~".*(althing|etcd).*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no leader: it serves neither writes nor linearizable reads."
          runbook: >-
            Run `althing doctor --endpoints` with all members. It shows whether too few are up, or they cannot reach each other.

      # etcd's own counter includes the hand-overs of a rolling restart, and the first leader that each new process sees.
      - alert: AlthingManyLeaderChanges
        expr: >-
          max by (cluster, job) (increase(althing_anomaly_leader_changes_total{job=~".*(althing|etcd).*"}[15m])) >= 4
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.cluster }} ({{ . }}){{ end }} changed its leader {{ $value | humanize }} times within 15 minutes."
          runbook: >-
            Run `althing doctor --data-dir DIR` on the machines of recent leaders: the usual causes are slow disks, slow networks and
            busy CPUs. On a high-latency network, set `--election-timeout` to ten times the longest round trip.

      - alert: AlthingPeersCutOff
        expr: >-
          count by (cluster, job, instance) (etcd_network_active_peers{job=~".*(althing|etcd).*"} == 0)
          and on (cluster, job) min by (cluster, job) (up{job=~".*(althing|etcd).*"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} member(s), though all of them are up."
          runbook: >-
            On that machine, run `althing doctor --endpoints` with all members, and `nc -vz HOST 2380` for those that it cannot reach.
            Check firewalls, routes and certificates.

      - alert: AlthingMemberRecovering
        expr: althing_recovering{job=~".*(althing|etcd).*"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot vote: its disk lost data or was replaced."
          runbook: >-
            Its peers repair it, and must be up: `althing status`. If the repair does not finish, replace it: `althing members remove
            ID`, empty its data directory, `althing members add`.

      - alert: AlthingMemberBehind
        expr: >-
          max by (cluster, job) (etcd_server_proposals_committed_total{job=~".*(althing|etcd).*"})
          - on (cluster, job) group_right () etcd_server_proposals_applied_total{job=~".*(althing|etcd).*"} > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanize }} log entries behind."
          runbook: >-
            `althing doctor --data-dir DIR` on its machine: most often its disk or processor is slower than those of the others.

  - name: althing-requests
    rules:
      - alert: AlthingRequestsFail
        expr: >-
          sum by (cluster, job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*(althing|etcd).*",
          grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (cluster, job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*(althing|etcd).*"}[5m]))
          > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} fail at {{ $labels.instance }}."
          runbook: &failing >-
            Run `althing doctor --endpoints` with all members, and check the error codes: `sum by (grpc_code)
            (rate(grpc_server_handled_total[5m]))`. ResourceExhausted means the quota, Unavailable a missing leader.

      - alert: AlthingRequestsFail
        expr: >-
          sum by (cluster, job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*(althing|etcd).*",
          grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (cluster, job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*(althing|etcd).*"}[5m]))
          > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} fail at {{ $labels.instance }}."
          runbook: *failing

      # Locks, elections and passwords take long by nature.
      - alert: AlthingRequestsSlow
        expr: >-
          histogram_quantile(0.99, sum by (cluster, job, instance, grpc_method, le) (rate(grpc_server_handling_seconds_bucket{
          job=~".*(althing|etcd).*", grpc_method=~"Range|Put|DeleteRange|Txn|Compact|LeaseGrant|LeaseRevoke"}[5m]))) > 0.15
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The p99 latency of {{ $labels.grpc_method }} is {{ $value | humanizeDuration }} at {{ $labels.instance }}."
          runbook: >-
            `althing operations --protocol etcd` names the operations that take the most time, their clients and their traces. If all
            writes are slow, run `althing doctor --data-dir DIR` on the leader's machine.

      # etcd has the rule above. Transactions, sagas and the gateway wait for other systems. One slow request among a few is no trend.
      - alert: AlthingOperationSlow
        expr: >-
          histogram_quantile(0.99, sum by (cluster, job, protocol, keyspace, operation, le) (rate(
          althing_operation_duration_seconds_bucket{job=~".*(althing|etcd).*", blocking="false",
          protocol=~"redis|memcached|zookeeper|consul|eventual|locks|dns"}[5m]))) > 0.25
          and sum by (cluster, job, protocol, keyspace, operation) (rate(
          althing_operation_duration_seconds_count{job=~".*(althing|etcd).*", blocking="false"}[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The p99 latency of {{ $labels.protocol }} {{ $labels.operation }} is {{ $value | humanizeDuration }}."
          runbook: >-
            `althing operations --protocol NAME` names the slowest request's client and its trace. If every write is slow, run
            `althing doctor`.

      # Rejected requests are the applications' mistakes, and AlthingCondition reports them. etcd and the gateway have rules of their own.
      - alert: AlthingOperationFails
        expr: >-
          sum by (cluster, job, protocol, keyspace, operation) (rate(althing_operation_errors_total{job=~".*(althing|etcd).*",
          outcome="failed", protocol=~"redis|memcached|zookeeper|consul|eventual|locks|transactions|sagas"}[5m]))
          / sum by (cluster, job, protocol, keyspace, operation) (rate(
          althing_operation_duration_seconds_count{job=~".*(althing|etcd).*"}[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.protocol }} {{ $labels.operation }} fail."
          runbook: >-
            `althing operations --protocol NAME` lists the errors, and `althing doctor` their cause.

      - alert: AlthingProposalsFail
        expr: rate(etcd_server_proposals_failed_total{job=~".*(althing|etcd).*"}[15m]) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} writes per second fail at {{ $labels.instance }}."
          runbook: >-
            `althing status`: without a leader every write fails; with one, it cannot keep up, and `althing doctor` says why.

  - name: althing-machines
    rules:
      - alert: AlthingDiskSlow
        expr: >-
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*(althing|etcd).*"}[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations: &disk
          summary: "The p99 fsync latency of the log is {{ $value | humanizeDuration }} at {{ $labels.instance }}."
          runbook: >-
            Measure the disk with `althing doctor --data-dir DIR` on that machine; `iostat -x 5` shows its load. Until it is fixed,
            `althing move-leader` to a member with a faster disk.

      - alert: AlthingDiskSlow
        expr: >-
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*(althing|etcd).*"}[5m])) > 1
        for: 10m
        labels:
          severity: critical
        annotations: *disk

      - alert: AlthingStateSlow
        expr: >-
          histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job=~".*(althing|etcd).*"}[5m])) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The p99 latency of applying a batch is {{ $value | humanizeDuration }} at {{ $labels.instance }}."
          runbook: >-
            The usual cause is large requests: `etcd_server_slow_apply_total` counts them, and a lower `--max-txn-ops` refuses them.
            Otherwise run `althing doctor --data-dir DIR` on that machine.

      - alert: AlthingPeersSlow
        expr: >-
          histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*(althing|etcd).*"}[5m])) > 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The round trip from {{ $labels.instance }} to {{ $labels.To }} takes {{ $value | humanizeDuration }}."
          runbook: >-
            Run `althing doctor --endpoints` with all members from that machine. If `ping` is fast, the peer's process is stalled:
            check `top` there. On a high-latency network, set `--heartbeat-interval` to one round trip and `--election-timeout` to
            ten.

      - alert: AlthingClockOff
        expr: >-
          abs(althing_clock_timestamp_seconds{job=~".*(althing|etcd).*"}
          - timestamp(althing_clock_timestamp_seconds{job=~".*(althing|etcd).*"})) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from Prometheus's by {{ $value | humanizeDuration }}."
          runbook: >-
            Run `chronyc tracking` on that machine and on Prometheus's. A wrong clock affects certificates, tokens, log timestamps and
            the expiry of Redis and memcached keys. After a change of leader, it can also end a lock's `--min-hold` or `--lock-delay` early.
            Consensus and the TTLs of leases and locks do not depend on it.

      - alert: AlthingFewFileDescriptors
        expr: os_fd_used{job=~".*(althing|etcd).*"} / os_fd_limit > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptor limit."
          runbook: >-
            At the limit no client can connect. `ss -tn state established '( sport = :2379 )'` lists the connections; raise
            `LimitNOFILE=` in the systemd unit.

  - name: althing-data
    rules:
      # The largest size, where etcd's rule takes the last: a merge takes a full store below the mark until writes have filled it again.
      - alert: AlthingQuotaNearlyFull
        expr: >-
          max_over_time(etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*(althing|etcd).*"}[5m])
          / last_over_time(etcd_server_quota_backend_bytes[5m]) > 0.95
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota; writes are refused above it."
          runbook: >-
            Delete unneeded keys and run `althing compact REVISION` (the revision is in `althing status`), or restart with a larger
            `--quota-backend-bytes`. Writes resume when there is room. `--auto-compaction-retention` limits the history.

      - alert: AlthingQuotaSoonFull
        expr: >-
          predict_linear(etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*(althing|etcd).*"}[4h], 4 * 3600)
          > on (cluster, job, instance) etcd_server_quota_backend_bytes
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} will reach its quota within four hours at the current rate."
          runbook: >-
            See who writes: `topk(3, rate(grpc_server_started_total[5m]))`. Then as for AlthingQuotaNearlyFull.

      - alert: AlthingStatesDiffer
        expr: increase(althing_state_mismatches_total{job=~".*(althing|etcd).*"}[10m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} found that members of {{ $labels.job }}{{ with $labels.cluster }} ({{ . }}){{ end }} have diverged."
          runbook: >-
            `althing doctor` shows which member is down: a diverged member exits if a majority agrees on the state. Run `althing
            snapshot save FILE` against a correct member, then replace the diverged one.

      - alert: AlthingLogDamaged
        expr: >-
          increase(althing_scrub_damage_total{job=~".*(althing|etcd).*"}[10m]) > 0
          or (althing_log_damaged_at_start{job=~".*(althing|etcd).*"} > 0
          and on (cluster, job, instance) time() - process_start_time_seconds < 3600)
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} damaged the log."
          runbook: >-
            The member repairs its log from its peers. Such damage tends to recur: check the disk with `smartctl -a DEVICE`, and if it
            is failing, replace the member with `althing members add` and `remove`.

      - alert: AlthingStateDamaged
        expr: >-
          althing_state_damaged{job=~".*(althing|etcd).*"} > 0
          or (althing_state_rebuilds_total{job=~".*(althing|etcd).*"} > 0
          and on (cluster, job, instance) time() - process_start_time_seconds < 3600)
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} damaged the state."
          runbook: >-
            The member rebuilds it by itself. If `althing doctor` still reports damage, the member's log says why and what to do.
            Check the disk with `smartctl -a DEVICE`.

      - alert: AlthingCertificateExpires
        expr: althing_certificate_expiry_timestamp_seconds{job=~".*(althing|etcd).*"} - time() < 7 * 86400
        labels:
          severity: warning
        annotations: &certificate
          summary: "The {{ $labels.port }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook: >-
            Renew it and replace the files of `--cert-file` and `--key-file` (or `--peer-…`); the member reloads them. `althing doctor
            --endpoints https://…` shows which certificate is served.

      - alert: AlthingCertificateExpires
        expr: althing_certificate_expiry_timestamp_seconds{job=~".*(althing|etcd).*"} - time() < 86400
        labels:
          severity: critical
        annotations: *certificate

      - alert: AlthingBranchStaysPrepared
        expr: althing_transaction_oldest_prepared_seconds{job=~".*(althing|etcd).*"} > 30
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A branch in {{ $labels.participant }} has been prepared for {{ $value | humanizeDuration }}, and holds its locks."
          runbook: >-
            `althing tx list --open` names the transaction, and `althing tx show ID` says why it cannot finish. Make the participant
            reachable, or fix its login with `althing resource add NAME URL --replace`; the coordinator keeps trying.

      - alert: AlthingOutboxBehind
        expr: althing_outbox_oldest_message_seconds{job=~".*(althing|etcd).*"} > 60
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A committed message has waited {{ $value | humanizeDuration }} for delivery."
          runbook: >-
            `althing tx outbox list` names the receiver, and its error if it fails. If a subscriber is only slow, publish with keys,
            and raise its limit with `althing subscription update TOPIC NAME --parallel N`.

      - alert: AlthingMessagesSetAside
        expr: althing_outbox_set_aside_messages{job=~".*(althing|etcd).*"} > 0
        labels:
          severity: warning
        annotations:
          summary: "Subscriptions have set {{ $value }} messages aside."
          runbook: >-
            `althing subscription list` names them, and `althing subscription show TOPIC NAME` says why the calls failed. Repair the
            subscriber and `retry` the messages, or `discard` them.

      - alert: AlthingHeuristicDamage
        expr: althing_transactions_heuristic{job=~".*(althing|etcd).*"} > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} transactions took effect in only some of their participants."
          runbook: >-
            `althing tx list --open` names them, and `althing tx show ID` says which branch did not follow the decision. Repair the data
            by hand, then run `althing tx resolve ID --forget`.

      - alert: AlthingGatewayErrors
        expr: >-
          sum by (cluster, job, route) (rate(althing_gateway_requests_total{job=~".*(althing|etcd).*", code="5xx"}[5m]))
          / sum by (cluster, job, route) (rate(althing_gateway_requests_total{job=~".*(althing|etcd).*"}[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests on the route {{ $labels.route }} fail."
          runbook: >-
            The access log's `error` and `cause` tell the gateway's refusals from the backends' own errors. For `overloaded`, raise the
            route's `max_concurrent` or add instances.

      - alert: AlthingGatewayNoBackends
        expr: althing_gateway_backends{job=~".*(althing|etcd).*", state="available", pool!="replicas"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The route {{ $labels.route }} has no available backend at {{ $labels.instance }}."
          runbook: >-
            `althing route show NAME` names the service, and `althing service list` shows its health. If the checks pass, the gateway
            cannot reach the instances: its log has the cause of each ejection. Check its `--allow-outbound`.

      - alert: AlthingGatewayBreakerOpen
        expr: althing_gateway_breaker_state{job=~".*(althing|etcd).*"} > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The circuit breaker of the route {{ $labels.route }} stays open at {{ $labels.instance }}."
          runbook: >-
            Most of the service's answers were errors or time-outs, and no probe has succeeded since. Repair the service; the next
            successful request closes the breaker.

      - alert: AlthingGatewayLostTheStore
        expr: althing_gateway_store_connected{job=~".*(althing|etcd).*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The gateway {{ $labels.instance }} serves routes and instances that it cannot update."
          runbook: >-
            Its log says why. Run `althing doctor` if the cluster has no quorum; otherwise check the gateway's `--endpoints`, login and
            certificates.

      - alert: AlthingServiceDown
        expr: max by (cluster, job, service) (althing_registry_instances{job=~".*(althing|etcd).*", status!="critical"}) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Every instance of the service {{ $labels.service }} is critical."
          runbook: >-
            `althing service list NAME --json` shows each check's output. If the service has been retired, remove its instances with
            `althing service deregister ID`.

      - alert: AlthingDnsFailing
        expr: rate(althing_registry_dns_failures_total{job=~".*(althing|etcd).*"}[2m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} answers DNS queries with SERVFAIL."
          runbook: >-
            The member has not loaded the registry since it started. `althing keyspace show system` says whether that keyspace exists
            and has a leader; `althing doctor` says what the member is waiting for.

      - alert: AlthingXdsRejected
        expr: increase(althing_registry_xds_rejections_total{job=~".*(althing|etcd).*"}[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "An xDS client rejected a configuration from {{ $labels.instance }}, and keeps its previous one."
          runbook: >-
            The member's log has the client's id and reason, under "an xDS client rejected a response".

      - alert: AlthingGossipRejected
        expr: rate(althing_gossip_rejected_datagrams_total{job=~".*(althing|etcd).*"}[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps dropping gossip that it cannot decrypt."
          runbook: >-
            Its log names the sender. Give that machine the cluster's `--gossip-key-file`; until then it cannot join, or counts as dead.

      - alert: AlthingKeyspaceNoLeader
        expr: althing_group_has_leader{job=~".*(althing|etcd).*", keyspace!="default"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Keyspace {{ $labels.keyspace }} has no leader on {{ $labels.instance }}."
          runbook: >-
            Run `althing doctor`. A new keyspace has no leader until every voting member has started it.

      - alert: AlthingKeyspaceNearlyFull
        expr: althing_group_size_bytes{job=~".*(althing|etcd).*", keyspace!="default"} / althing_group_quota_bytes > 0.95
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "Keyspace {{ $labels.keyspace }} uses {{ $value | humanizePercentage }} of its quota; writes are refused above it."
          runbook: >-
            Delete unneeded keys or znodes. In an etcd keyspace, then run `althing compact REVISION --keyspace NAME`.

      - alert: AlthingRedisOutOfMemory
        expr: rate(althing_redis_oom_errors_total{job=~".*(althing|etcd).*"}[5m]) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Redis keyspace {{ $labels.keyspace }} refuses writes on {{ $labels.instance }}: it is above maxmemory or its quota."
          runbook: >-
            Compare `used_memory` in `INFO memory` with `maxmemory` and the quota. Delete keys, raise the limit, or for a cache
            set `maxmemory` below the quota with an eviction policy.

      - alert: AlthingRedisRejectsConnections
        expr: rate(althing_redis_rejected_connections_total{job=~".*(althing|etcd).*"}[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Redis keyspace {{ $labels.keyspace }} has reached maxclients on {{ $labels.instance }}."
          runbook: >-
            `CLIENT LIST` on an open connection shows who holds them. Close idle ones with `CONFIG SET timeout`, or raise `maxclients`.

      - alert: AlthingRedisFallbackNotCurrent
        expr: max by (cluster, job, keyspace) (althing_redis_fallback_current{job=~".*(althing|etcd).*"}) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The fallback server of Redis keyspace {{ $labels.keyspace }} is not current, so going back would lose writes."
          runbook: >-
            `althing fallback status --keyspace NAME` says why. `althing fallback set` connects the server again, and
            `althing fallback remove` gives it up.

  - name: althing-services
    rules:
      - alert: AlthingKeyspaceDamaged
        expr: >-
          althing_group_state_damaged{job=~".*(althing|etcd).*", keyspace!="default"} > 0 or
          increase(althing_group_log_damage_total{job=~".*(althing|etcd).*", keyspace!="default"}[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} damaged keyspace {{ $labels.keyspace }}."
          runbook: >-
            The member repairs it from its peers; `althing doctor` says if it cannot. Check the disk with `smartctl -a DEVICE`.

      - alert: AlthingKeyspaceStatesDiffer
        expr: increase(althing_group_state_mismatches_total{job=~".*(althing|etcd).*", keyspace!="default"}[10m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} found that the replicas of keyspace {{ $labels.keyspace }} have diverged."
          runbook: >-
            As for AlthingStatesDiffer: take a snapshot from a correct member, then replace the diverged one.

      - alert: AlthingLockDeadlocks
        expr: sum by (cluster, job) (increase(althing_lock_deadlocks_total{job=~".*(althing|etcd).*"}[10m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} lock requests were refused within 10 minutes because of deadlocks."
          runbook: >-
            `althing locks` shows the holders and their queues. Make all clients take their locks in the same order.

      - alert: AlthingRecoveryScanFails
        expr: althing_transaction_scan_failing{job=~".*(althing|etcd).*"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The coordinator cannot list the prepared branches of {{ $labels.participant }}, so orphans there keep their locks."
          runbook: >-
            `althing resource list` shows the error. Make the database reachable, or fix its login with `althing resource add NAME URL
            --replace`.

      - alert: AlthingSagaKeepsRetrying
        expr: sum by (cluster, job) (althing_dtm_retrying_transactions{job=~".*(althing|etcd).*"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} dtm transactions wait to call a branch again, and some have for half an hour."
          runbook: >-
            `GET /api/dtmsvr/all` lists them, and `query?gid=GID` shows the branch that fails. Repair that service; the calls go on by
            themselves.

      - alert: AlthingTraceExportFails
        expr: rate(althing_trace_export_dropped_spans_total{job=~".*(althing|etcd).*"}[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} drops spans that it cannot export."
          runbook: >-
            The member's log says why the collector refuses them or cannot be reached. `althing trace` still shows the traces that
            members keep.

      - alert: AlthingZooKeeperSessionsExpire
        expr: max by (cluster, job, keyspace) (increase(althing_zookeeper_sessions_expired_total{job=~".*(althing|etcd).*"}[10m])) > 10
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} ZooKeeper sessions of {{ $labels.keyspace }} expired within 10 minutes, with their ephemeral znodes."
          runbook: >-
            Clients crashed, paused for longer than their session timeout, or cannot reach the cluster. Check their logs, and run
            `althing doctor`.

      - alert: AlthingZooKeeperUnavailable
        expr: rate(althing_zookeeper_unavailable_total{job=~".*(althing|etcd).*"}[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps closing ZooKeeper connections because their writes fail."
          runbook: >-
            Run `althing doctor`: the keyspace has no leader, or this member cannot reach it.

  - name: althing-eventual
    rules:
      - alert: AlthingEventualUnavailable
        expr: althing_eventual_partitions_unavailable{job=~".*(althing|etcd).*"} / 256 > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reaches too few replicas for {{ $value | humanizePercentage }} of keyspace {{ $labels.keyspace }}."
          runbook: >-
            Reads or writes of those keys fail there, or miss their values. `althing doctor` shows who is down or cut off. Start or
            reconnect them; if the ring has fewer members than R or W, add members.

      - alert: AlthingEventualTooFewMembers
        expr: max by (cluster, job, keyspace) (althing_eventual_replicas{job=~".*(althing|etcd).*"} - althing_eventual_members) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Every key of keyspace {{ $labels.keyspace }} lacks {{ $value }} replica(s): the ring has fewer members than N."
          runbook: >-
            Replace the member that was removed with `althing members add`, or take a drained one back with `althing members undrain`.

      - alert: AlthingEventualHintsPileUp
        expr: althing_eventual_hints{job=~".*(althing|etcd).*"} > 1000
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value | humanize }} writes of keyspace {{ $labels.keyspace }} that a replica lacks."
          runbook: >-
            `althing keyspace show NAME` lists the members that are down: start or remove them. If all are alive, one cannot keep up:
            run `althing doctor --data-dir DIR` on their machines.

      - alert: AlthingEventualNearlyFull
        expr: althing_eventual_size_bytes{job=~".*(althing|etcd).*"} / (althing_eventual_quota_bytes > 0) > 0.95
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "Keyspace {{ $labels.keyspace }} uses {{ $value | humanizePercentage }} of its quota on {{ $labels.instance }}."
          runbook: >-
            Above the quota the member refuses writes that add data. Delete unneeded keys, or add members. Deleted keys keep their
            tombstones until all members are up.

  - name: althing-conditions
    rules:
      - alert: AlthingCondition
        expr: althing_condition{job=~".*(althing|etcd).*", severity="critical"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.name }}{{ with $labels.keyspace }} for keyspace {{ . }}{{ end }}."
          runbook: >-
            `althing doctor` and the dashboard give the cause, and say what to do.

      - alert: AlthingCondition
        expr: althing_condition{job=~".*(althing|etcd).*", severity="warning"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.name }}{{ with $labels.keyspace }} for keyspace {{ . }}{{ end }}."
          runbook: >-
            `althing doctor` and the dashboard give the cause, and say what to do.

  - name: althing-anomalies
    rules:
      - alert: AlthingAnomaly
        expr: sum by (cluster, job, cause) (increase(althing_anomaly_events_total{job=~".*(althing|etcd).*", kind="anomaly"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.cluster }} ({{ . }}){{ end }} has an anomaly; the likeliest cause is {{ $labels.cause }}."
          runbook: >-
            `althing anomaly list` names the member or the route, and `althing anomaly show ID` compares its metrics with their
            expected bands and with the other members.

      - alert: AlthingPossibleIntrusion
        expr: sum by (cluster, job, cause) (increase(althing_anomaly_events_total{job=~".*(althing|etcd).*", kind="intrusion"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.cluster }} ({{ . }}){{ end }} has seen a possible intrusion: {{ $labels.cause }}."
          runbook: >-
            `althing anomaly list` and `althing anomaly show ID` give the users and addresses. If they are not yours, block the
            address and change the password with `althing user passwd NAME`, which also voids its tokens.
