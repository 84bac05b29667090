# Alerting rules for Prometheus: add this file to `rule_files`. See "Alerts and dashboard" in metrics-and-events.md.
#
# The thresholds assume an election timeout of 1 s. A per-member counter has no series before its first increment, which
# `increase` misses: `m unless m offset ...` catches it.
groups:
  # For members that export raftring_member_*: see "Metrics" in raft-rs.md.
  - name: raftring-member
    rules:
      - alert: RaftringNoLeader
        expr: raftring_member_has_leader < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.Local }} has no leader: check that a majority is running and reachable."

      # The gauge disappears when a member stops or is not scraped. The alert lasts for an hour, even if the member was
      # removed on purpose.
      - alert: RaftringMemberStopped
        expr: max_over_time(raftring_member_has_leader[1h]) unless on (job, Local) raftring_member_has_leader
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.Local }} has stopped or cannot be scraped: see its log, and check its disk space."

      # The gauges of a blocked member keep their values. Needs two samples a minute.
      - alert: RaftringMemberHangs
        expr: rate(raftring_member_ticks_total[1m]) == 0 and raftring_member_has_leader
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The raft loop of member {{ $labels.Local }} is blocked: check its disk and its state machine."

      # With multi-raft the counter is the sum of all groups: multiply the 3 by their number.
      - alert: RaftringFrequentElections
        expr: increase(raftring_member_leader_changes_total[15m]) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.Local }} sees frequent leader changes: check fsync latency and round trips."

      - alert: RaftringApplyBehind
        expr: raftring_member_commit_index - raftring_member_applied_index > 5000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.Local }} applies entries more slowly than they are committed: check its state machine."

      - alert: RaftringApplyStalled
        expr: >-
          raftring_member_commit_index offset 2m > raftring_member_applied_index
          and changes(raftring_member_applied_index[2m]) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.Local }} has applied no committed entry for 5 minutes: its state machine hangs."

      - alert: RaftringSlowSyncs
        expr: histogram_quantile(0.99, rate(raftring_member_sync_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency of member {{ $labels.Local }} is above 0.5 s: check its disk."

      - alert: RaftringSlowRounds
        expr: histogram_quantile(0.99, rate(raftring_member_round_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 raft loop round of member {{ $labels.Local }} is above 0.5 s: check its CPU, disk and state machine."

  - name: raftring-transport
    rules:
      # `etcd_network_active_peers == 0` would miss peers that were never active, and keep firing for removed peers.
      - alert: RaftringPeerUnreachable
        expr: >-
          label_replace(raftring_lane_messages{Lane="msgapp"}, "Remote", "$1", "To", "(.+)")
          unless on (job, instance, Local, Remote) (etcd_network_active_peers > 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.Local }} cannot reach peer {{ $labels.To }}: check the peer's process and URL."

      - alert: RaftringSlowFollower
        expr: >-
          rate(raftring_append_answer_seconds_sum[2m]) / rate(raftring_append_answer_seconds_count[2m]) > 0.01
          > ignoring (To) group_left 10 * min without (To)
          (rate(raftring_append_answer_seconds_sum[2m]) / rate(raftring_append_answer_seconds_count[2m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Follower {{ $labels.To }} acks appends ten times slower than the fastest follower: check its disk, CPU and network."

      - alert: RaftringSlowRoundTrips
        expr: >-
          rate(etcd_network_peer_round_trip_time_seconds_sum[5m])
          / rate(etcd_network_peer_round_trip_time_seconds_count[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Round trips to peer {{ $labels.To }} take over 0.1 s, which may cause elections: check the network."

      - alert: RaftringQueuesOverflow
        expr: >-
          sum without (Reason, Class)
          (rate(raftring_dropped_messages_total{Reason=~"lane_messages|lane_bytes|process_bytes"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.Local }} drops messages to peer {{ $labels.To }}: that peer or the network is too slow."

      - alert: RaftringApplicationBehind
        expr: >-
          sum without (Local, From, Reason, Class) (rate(raftring_rejected_messages_total{Reason="host_full"}[5m])) > 0
          or sum without (Core) (rate(raftring_core_host_full_waits_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The raft thread of {{ $labels.instance }} does not keep up with received messages: check its disk."

      - alert: RaftringInvalidMessages
        expr: >-
          increase(raftring_rejected_messages_total{Reason=~"wrong_to|wrong_from|gap_in_entries|lacking"}[10m]) > 0
          or (raftring_rejected_messages_total{Reason=~"wrong_to|wrong_from|gap_in_entries|lacking"}
          unless raftring_rejected_messages_total offset 10m)
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.From }} sends invalid messages ({{ $labels.Reason }}): check the URLs of all members."

      - alert: RaftringSnapshotFailed
        expr: >-
          increase(etcd_network_snapshot_send_failures[10m]) > 0
          or (etcd_network_snapshot_send_failures unless etcd_network_snapshot_send_failures offset 10m)
        labels: {severity: warning}
        annotations:
          summary: "A snapshot to peer {{ $labels.To }} has failed: the log of {{ $labels.instance }} has the cause."

      # The gauge is the maximum since startup, so this fires on each new maximum.
      - alert: RaftringCoreBlocked
        expr: raftring_core_late_seconds_max > 0.1 and delta(raftring_core_late_seconds_max[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Core {{ $labels.Core }} of {{ $labels.instance }} was over 0.1 s late: a callback blocked, or it got no CPU."

      - alert: RaftringPanic
        expr: increase(raftring_core_panics_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A callback or a task of {{ $labels.instance }} has panicked: see its standard error output."
