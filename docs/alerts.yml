# Alerting rules for Prometheus: add this file to `rule_files`. See "Alerts and dashboard" in transport/metrics-and-events.md.
#
# The thresholds assume an election timeout of 1 s. A per-member counter has no series before its first increment, which
# `increase` misses: `m unless m offset ...` catches it.
#
# Labels name members by raft id. The annotation `url` has the member's URL, if the cluster exports raftring_member_info.
# The annotation `runbook` is the path of the alert's cause and cure in raftring's repository.
groups:
  # For members that export raftring_member_*: see "Metrics" in transport/raft-rs.md.
  - name: raftring-member
    rules:
      - alert: RaftringNoLeader
        expr: raftring_member_has_leader < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.Local }} has no leader: check that a majority is running and reachable."
          runbook: docs/troubleshooting.md#raftringnoleader
          url: &url_of_local >-
            {{ with printf "raftring_member_info{Member=%q}" $labels.Local | query }}{{ . | first | label "Url" }}{{ end }}

      # The gauge disappears when a member stops or is not scraped. The alert lasts for an hour, or until the running members no
      # longer list that id, as after a removal or the replacement of a disk.
      - alert: RaftringMemberStopped
        expr: >-
          max_over_time(raftring_member_has_leader[1h]) unless on (job, Local) raftring_member_has_leader
          unless (max_over_time(raftring_member_has_leader[1h]) and on (job) raftring_member_info
          unless on (job, Local) label_replace(max by (job, Member) (raftring_member_info), "Local", "$1", "Member", "(.+)"))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.Local }} has stopped or cannot be scraped: see its log, and check its disk space."
          runbook: docs/troubleshooting.md#raftringmemberstopped
          url: *url_of_local

      # The gauges of a blocked member keep their values. Needs two samples a minute. With shards this sees only the root group.
      - alert: RaftringMemberHangs
        expr: rate(raftring_member_ticks_total[1m]) == 0 and raftring_member_has_leader
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The raft loop of member {{ $labels.Local }} is blocked: check its disk and its state machine."
          runbook: docs/troubleshooting.md#raftringmemberhangs
          url: *url_of_local

      - alert: RaftringSuperseded
        expr: raftring_member_superseded > 0
        labels: {severity: critical}
        annotations:
          summary: "The cluster of member {{ $labels.Local }} was recovered elsewhere, so two clusters may serve: see its log, and stop the outdated one."
          runbook: docs/troubleshooting.md#raftringsuperseded
          url: *url_of_local

      # A cluster of one voter is taken to be intended.
      - alert: RaftringCannotLoseVoter
        expr: >-
          max by (job) (raftring_member_can_lose_voter) == 0
          and on (job) count by (job, Local) (raftring_member_info{Role="voter"}) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.job }} would not survive the loss of a voter: stop none, and start, repair or add one."
          runbook: docs/troubleshooting.md#raftringcannotlosevoter

      # A learner lags until it has joined. The maximum keeps the alert while two members report as leaders. A new
      # leader reports no lag for a member that is down: RaftringPeerUnreachable covers that.
      - alert: RaftringMemberLags
        expr: max by (job, Member, Url) (raftring_member_lag_entries{Role!="learner"}) > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The member at {{ $labels.Url }} is over 1,000 entries behind: check its process, disk and network."
          runbook: docs/troubleshooting.md#raftringmemberlags

      # With shards, RaftringNoLeader sees only the root group. These three cover the shards.
      - alert: RaftringShardsLeaderless
        expr: raftring_member_shards_leaderless > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.Local }} hears no leader of some shards: `raftring-ctl status` lists them. Check that a majority of their replicas runs."
          runbook: docs/troubleshooting.md#raftringshardsleaderless
          url: *url_of_local

      - alert: RaftringShardsFailed
        expr: raftring_member_shards_failed > 0
        labels: {severity: critical}
        annotations:
          summary: "Some replicas have failed at member {{ $labels.Local }}: see its log, and rebuild them or fix the cause and restart it."
          runbook: docs/troubleshooting.md#raftringshardsfailed
          url: *url_of_local

      # All members report the same shards, so a cluster has one alert.
      - alert: RaftringShardsUnderReplicated
        expr: max by (job) (raftring_member_shards_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Some shards of cluster {{ $labels.job }} have a replica that is down or lags: `raftring-ctl status` lists them. Stop no member."
          runbook: docs/troubleshooting.md#raftringshardsunderreplicated

      - alert: RaftringProblem
        expr: max by (job, Kind) (raftring_member_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.job }} has a problem of the kind {{ $labels.Kind }}: `raftring-ctl status` shows the cause and the cure."
          runbook: docs/troubleshooting.md#raftringproblem

      # These three are for spread shards. A silent member blocks a rebalance until it is replaced, so keep `for` above `replace_after`.
      - alert: RaftringMovesBlocked
        expr: max by (job) (raftring_member_moves_blocked) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Replicas of cluster {{ $labels.job }} must move, and cannot: `raftring-ctl status` shows the cause and the cure."
          runbook: docs/troubleshooting.md#raftringmovesblocked

      - alert: RaftringRebalanceStuck
        expr: >-
          (max by (job) (raftring_member_moves_left) > 0) >= max by (job) (raftring_member_moves_left offset 15m)
          unless max by (job) (raftring_member_moves_suspended + raftring_member_moves_blocked) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The moves of cluster {{ $labels.job }} make no progress: `raftring-ctl status` lists their shards. See the logs of their members."
          runbook: docs/troubleshooting.md#raftringrebalancestuck

      - alert: RaftringMemberAbsent
        expr: max by (job) (raftring_member_absent_members) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A member of cluster {{ $labels.job }} has been silent or failing for too long, and loses its replicas: `raftring-ctl status` names it. Start, repair or remove it."
          runbook: docs/troubleshooting.md#raftringmemberabsent

      - alert: RaftringLittleSnapshotRoom
        expr: raftring_member_snapshot_room_bytes < 1.5 * raftring_member_snapshot_size_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.Local }} has room for less than 1.5 snapshots, which backups and lagging members need: enlarge its volume."
          runbook: docs/troubleshooting.md#raftringlittlesnapshotroom
          url: *url_of_local

      - alert: RaftringSnapshotNotTaken
        expr: increase(raftring_member_snapshot_failures_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.Local }} could not take a snapshot: see its log, and check its disk space."
          runbook: docs/troubleshooting.md#raftringsnapshotnottaken
          url: *url_of_local

      # With multi-raft the counter is the sum of all groups: multiply the 3 by their number. With shards it has only the
      # root group.
      - alert: RaftringFrequentElections
        expr: increase(raftring_member_leader_changes_total[15m]) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.Local }} sees frequent leader changes: check fsync latency and round trips."
          runbook: docs/troubleshooting.md#raftringfrequentelections
          url: *url_of_local

      - alert: RaftringApplyBehind
        expr: (raftring_member_unapplied_entries or raftring_member_commit_index - raftring_member_applied_index) > 5000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.Local }} applies entries more slowly than they are committed: check its state machine."
          runbook: docs/troubleshooting.md#raftringapplybehind
          url: *url_of_local

      # With shards this sees only the root group. RaftringProblem names a shard's state machine that hangs.
      - alert: RaftringApplyStalled
        expr: >-
          raftring_member_commit_index offset 2m > raftring_member_applied_index
          and changes(raftring_member_applied_index[2m]) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.Local }} has applied no committed entry for 5 minutes: its state machine hangs."
          runbook: docs/troubleshooting.md#raftringapplystalled
          url: *url_of_local

      - alert: RaftringSlowSyncs
        expr: histogram_quantile(0.99, rate(raftring_member_sync_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency of member {{ $labels.Local }} is above 0.5 s: check its disk."
          runbook: docs/troubleshooting.md#raftringslowsyncs
          url: *url_of_local

      - alert: RaftringSlowRounds
        expr: histogram_quantile(0.99, rate(raftring_member_round_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 raft loop round of member {{ $labels.Local }} is above 0.5 s: check its CPU, disk and state machine."
          runbook: docs/troubleshooting.md#raftringslowrounds
          url: *url_of_local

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
          runbook: docs/troubleshooting.md#raftringpeerunreachable
          url: &url_of_to >-
            {{ with printf "raftring_member_info{Member=%q}" $labels.To | query }}{{ . | first | label "Url" }}{{ end }}

      # With shards this sees only the root group. RaftringProblem names a slow member.
      - alert: RaftringSlowFollower
        expr: >-
          rate(raftring_append_answer_seconds_sum[2m]) / rate(raftring_append_answer_seconds_count[2m]) > 0.01
          > ignoring (To) group_left 10 * min without (To)
          (rate(raftring_append_answer_seconds_sum[2m]) / rate(raftring_append_answer_seconds_count[2m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Follower {{ $labels.To }} acks appends ten times slower than the fastest follower: check its disk, CPU and network."
          runbook: docs/troubleshooting.md#raftringslowfollower
          url: *url_of_to

      - alert: RaftringSlowRoundTrips
        expr: >-
          rate(etcd_network_peer_round_trip_time_seconds_sum[5m])
          / rate(etcd_network_peer_round_trip_time_seconds_count[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Round trips to peer {{ $labels.To }} take over 0.1 s, which may cause elections: check the network."
          runbook: docs/troubleshooting.md#raftringslowroundtrips
          url: *url_of_to

      - alert: RaftringQueuesOverflow
        expr: >-
          sum without (Reason, Class)
          (rate(raftring_dropped_messages_total{Reason=~"lane_messages|lane_bytes|process_bytes"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.Local }} drops messages to peer {{ $labels.To }}: that peer or the network is too slow."
          runbook: docs/troubleshooting.md#raftringqueuesoverflow
          url: *url_of_to

      - alert: RaftringApplicationBehind
        expr: >-
          sum without (Local, From, Reason, Class) (rate(raftring_rejected_messages_total{Reason="host_full"}[5m])) > 0
          or sum without (Core) (rate(raftring_core_host_full_waits_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The raft thread of {{ $labels.instance }} does not keep up with received messages: check its disk."
          runbook: docs/troubleshooting.md#raftringapplicationbehind

      # After the replacement of a disk, the new member briefly gets messages for the former id. So `wrong_to` must last.
      - alert: RaftringInvalidMessages
        expr: >-
          increase(raftring_rejected_messages_total{Reason=~"wrong_from|gap_in_entries|lacking"}[10m]) > 0
          or (raftring_rejected_messages_total{Reason=~"wrong_from|gap_in_entries|lacking"}
          unless raftring_rejected_messages_total offset 10m)
          or (increase(raftring_rejected_messages_total{Reason="wrong_to"}[3m]) > 0
          and increase(raftring_rejected_messages_total[3m] offset 5m) > 0)
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.From }} sends invalid messages ({{ $labels.Reason }}): check the URLs of all members."
          runbook: docs/troubleshooting.md#raftringinvalidmessages
          url: &url_of_from >-
            {{ with printf "raftring_member_info{Member=%q}" $labels.From | query }}{{ . | first | label "Url" }}{{ end }}

      - alert: RaftringSnapshotFailed
        expr: >-
          increase(etcd_network_snapshot_send_failures[10m]) > 0
          or (etcd_network_snapshot_send_failures unless etcd_network_snapshot_send_failures offset 10m)
        labels: {severity: warning}
        annotations:
          summary: "A snapshot to peer {{ $labels.To }} has failed: the log of {{ $labels.instance }} has the cause."
          runbook: docs/troubleshooting.md#raftringsnapshotfailed
          url: *url_of_to

      # Open connections outlast a certificate, so an expiry shows only at the next restart. Lower both times for short-lived
      # certificates.
      - alert: RaftringCertificateExpiresSoon
        expr: raftring_tls_expiry_timestamp_seconds - time() < 14 * 86400 >= 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.File }} of member {{ $labels.Local }} expires within 14 days: rotate it."
          runbook: docs/troubleshooting.md#raftringcertificateexpiressoon
          url: *url_of_local

      - alert: RaftringCertificateExpires
        expr: raftring_tls_expiry_timestamp_seconds - time() < 86400
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.File }} of member {{ $labels.Local }} expires within a day, or has expired: rotate it before any restart."
          runbook: docs/troubleshooting.md#raftringcertificateexpires
          url: *url_of_local

      # The gauge is the maximum since startup, so this fires on each new maximum.
      - alert: RaftringCoreBlocked
        expr: raftring_core_late_seconds_max > 0.1 and delta(raftring_core_late_seconds_max[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Core {{ $labels.Core }} of {{ $labels.instance }} was over 0.1 s late: a callback blocked, or it got no CPU."
          runbook: docs/troubleshooting.md#raftringcoreblocked

      - alert: RaftringPanic
        expr: increase(raftring_core_panics_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A callback or a task of {{ $labels.instance }} has panicked: see its standard error output."
          runbook: docs/troubleshooting.md#raftringpanic
