# Alerts about an Althing cluster, for Prometheus: `rule_files: [alerts.yaml]`.
#
# A cluster is one job, whose name holds "althing" or "etcd"; each member is an instance of it. The conditions and thresholds are
# those that etcd's operators are used to; docs/operations.md says how each was seen to fire. `runbook` names what to do next.
# `promtool test rules alerts.test.yaml` tests all of them.
groups:
  - name: althing-availability
    rules:
      - alert: AlthingMemberDown
        expr: count by (job) (up{job=~".*(althing|etcd).*"} == 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} member(s) of {{ $labels.job }} do not answer."
          runbook: >-
            `althing status` says which. On its machine: `journalctl -u althing -n 50`; the last line names what ended it and what
            to do. If the machine is gone for good: `althing members remove ID`, then `althing members add`.

      - alert: AlthingQuorumLost
        expr: >-
          sum by (job) (up{job=~".*(althing|etcd).*"}) < (count by (job) (up{job=~".*(althing|etcd).*"}) + 1) / 2
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} member(s) left: too few to serve."
          runbook: >-
            Start the members that are down, with the data that they had: `systemctl start althing`. Only if most of them are lost
            for good: `althing repair-quorum` on one that survived; it says first what may be lost.

      - alert: AlthingNoLeader
        expr: etcd_server_has_leader{job=~".*(althing|etcd).*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} knows no leader: it serves neither writes nor linearizable reads."
          runbook: >-
            `althing doctor --endpoints` with all members: it tells too few members from members that cannot reach each other.

      - alert: AlthingManyLeaderChanges
        expr: >-
          max by (job) (increase(etcd_server_leader_changes_seen_total{job=~".*(althing|etcd).*"}[15m])) >= 4
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} changed its leader {{ $value | humanize }} times within 15 minutes."
          runbook: >-
            `althing doctor --data-dir DIR` on the machines of recent leaders: slow disks, slow networks and busy processors all
            look like this. Where the network is slow by nature: `--election-timeout` ten times the longest round trip.

      - alert: AlthingPeersCutOff
        expr: >-
          count by (job, instance) (etcd_network_active_peers{job=~".*(althing|etcd).*"} == 0)
          and on (job) min by (job) (up{job=~".*(althing|etcd).*"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} member(s), though all of them are up."
          runbook: >-
            On that machine: `althing doctor --endpoints` with all members, and `nc -vz HOST 2380` for those that it cannot reach:
            a firewall, a route or a certificate stands between them.

      - alert: AlthingMemberRecovering
        expr: althing_recovering{job=~".*(althing|etcd).*"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no vote: its disk lost something, or is another one."
          runbook: >-
            It is repaired from the others, who must be up: `althing status`. If this does not pass, replace it:
            `althing members remove ID`, empty its data directory, `althing members add`.

      - alert: AlthingMemberBehind
        expr: >-
          max by (job) (etcd_server_proposals_committed_total{job=~".*(althing|etcd).*"})
          - on (job) group_right () etcd_server_proposals_applied_total{job=~".*(althing|etcd).*"} > 10000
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
          sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*(althing|etcd).*",
          grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*(althing|etcd).*"}[5m]))
          > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} fail at {{ $labels.instance }}."
          runbook: &failing >-
            `althing doctor --endpoints` with all members. The code says what kind it is: `sum by (grpc_code)
            (rate(grpc_server_handled_total[5m]))`; ResourceExhausted is the quota, Unavailable a missing leader.

      - alert: AlthingRequestsFail
        expr: >-
          sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*(althing|etcd).*",
          grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*(althing|etcd).*"}[5m]))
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
          histogram_quantile(0.99, sum by (job, instance, grpc_method, le) (rate(grpc_server_handling_seconds_bucket{
          job=~".*(althing|etcd).*", grpc_method=~"Range|Put|DeleteRange|Txn|Compact|LeaseGrant|LeaseRevoke"}[5m]))) > 0.15
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "One in a hundred {{ $labels.grpc_method }} takes more than {{ $value | humanizeDuration }} at {{ $labels.instance }}."
          runbook: >-
            `althing doctor --data-dir DIR` on the leader's machine. If disks and network are quick, somebody asks for much:
            `topk(3, rate(grpc_server_started_total[5m]))`, and for large ranges `rate(etcd_server_range_duration_seconds_sum[5m])`.

      - alert: AlthingProposalsFail
        expr: rate(etcd_server_proposals_failed_total{job=~".*(althing|etcd).*"}[15m]) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} writes a second come to nothing at {{ $labels.instance }}."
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
          summary: "One in a hundred syncs of the log takes more than {{ $value | humanizeDuration }} at {{ $labels.instance }}."
          runbook: >-
            `althing doctor --data-dir DIR` there measures the disk, and says what it is good enough for; `iostat -x 5` shows who
            else uses it. Until it is better: `althing move-leader` to a member with a good one.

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
          summary: "One in a hundred groups of entries takes more than {{ $value | humanizeDuration }} to apply at {{ $labels.instance }}."
          runbook: >-
            Most often requests are large: `etcd_server_slow_apply_total` counts them, and a lower `--max-txn-ops` refuses them.
            Else `althing doctor --data-dir DIR` there.

      - alert: AlthingPeersSlow
        expr: >-
          histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*(althing|etcd).*"}[5m])) > 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "It takes {{ $value | humanizeDuration }} from {{ $labels.instance }} to {{ $labels.To }} and back."
          runbook: >-
            `althing doctor --endpoints` with all members, from that machine. If `ping` is quick, the process at the other end is
            held up: `top` there. If distances are long: `--heartbeat-interval` of a round trip, `--election-timeout` ten times that.

      - alert: AlthingClockOff
        expr: >-
          abs(althing_clock_timestamp_seconds{job=~".*(althing|etcd).*"}
          - timestamp(althing_clock_timestamp_seconds{job=~".*(althing|etcd).*"})) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}, seen from here."
          runbook: >-
            `chronyc tracking` there and here. Consensus, leases and locks do not depend on it; certificates, tokens and whoever
            reads the logs do.

      - alert: AlthingFewFileDescriptors
        expr: os_fd_used{job=~".*(althing|etcd).*"} / os_fd_limit > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the file descriptors that it may have."
          runbook: >-
            Beyond the limit nobody can connect. `ss -tn state established '( sport = :2379 )'` shows by whom; raise
            `LimitNOFILE=` in the service's unit.

  - name: althing-data
    rules:
      # The largest size, where etcd's rule takes the last: a merge takes a full store below the mark until writes have filled it again.
      - alert: AlthingQuotaNearlyFull
        expr: >-
          max_over_time(etcd_mvcc_db_total_size_in_bytes{job=~".*(althing|etcd).*"}[5m])
          / last_over_time(etcd_server_quota_backend_bytes[5m]) > 0.95
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota; beyond it, writes are refused."
          runbook: >-
            `althing compact REVISION` (the revision is in `althing status`), delete what is not needed, or restart with a larger
            `--quota-backend-bytes`. Writes go on by themselves when there is room again. `--auto-compaction-retention` prevents it.

      - alert: AlthingQuotaSoonFull
        expr: >-
          predict_linear(etcd_mvcc_db_total_size_in_bytes{job=~".*(althing|etcd).*"}[4h], 4 * 3600)
          > on (job, instance) etcd_server_quota_backend_bytes
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} will have reached its quota within four hours, if it grows on as it does."
          runbook: >-
            See who writes: `topk(3, rate(grpc_server_started_total[5m]))`. Then as for AlthingQuotaNearlyFull.

      - alert: AlthingStatesDiffer
        expr: increase(althing_state_mismatches_total{job=~".*(althing|etcd).*"}[10m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} found that members of {{ $labels.job }} hold different states."
          runbook: >-
            `althing doctor` shows which member is down: one whose state differs from the others' ends by itself, unless nobody has a
            majority. Save `althing snapshot save FILE` of one that is right, then replace the other.

      - alert: AlthingLogDamaged
        expr: >-
          increase(althing_scrub_damage_total{job=~".*(althing|etcd).*"}[10m]) > 0
          or (althing_log_damaged_at_start{job=~".*(althing|etcd).*"} > 0
          and on (job, instance) time() - process_start_time_seconds < 3600)
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} damaged the log."
          runbook: >-
            It repairs itself from the others. One such disk seldom stays alone with one bad sector: `smartctl -a DEVICE`, then
            replace it: `althing members add`, and `remove` the old one.

      - alert: AlthingStateDamaged
        expr: >-
          althing_state_damaged{job=~".*(althing|etcd).*"} > 0
          or (althing_state_rebuilds_total{job=~".*(althing|etcd).*"} > 0
          and on (job, instance) time() - process_start_time_seconds < 3600)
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
          summary: "The {{ $labels.port }} certificate of {{ $labels.instance }} is good for {{ $value | humanizeDuration }} more."
          runbook: >-
            Renew it and replace the files of `--cert-file` and `--key-file` (`--peer-…`): they are read again by themselves.
            `althing doctor --endpoints https://…` shows which certificate is served.

      - alert: AlthingCertificateExpires
        expr: althing_certificate_expiry_timestamp_seconds{job=~".*(althing|etcd).*"} - time() < 86400
        labels:
          severity: critical
        annotations: *certificate
