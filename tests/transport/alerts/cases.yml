# For `promtool test rules`. Each case lists all alerts that fire, so it also shows that the healthy series raise none.
rule_files: [../../../docs/alerts.yml]

tests:
  - name: a slow follower, but not a pause, a short time, or a former leader
    interval: 1m
    input_series:
      - {series: 'raftring_append_answer_seconds_count{Local="1",To="2"}', values: 0+600x20}
      - {series: 'raftring_append_answer_seconds_sum{Local="1",To="2"}', values: 0+0.06x20}
      - {series: 'raftring_append_answer_seconds_count{Local="1",To="3"}', values: 0+240x20}
      - {series: 'raftring_append_answer_seconds_sum{Local="1",To="3"}', values: 0+48x20}
      - {series: 'raftring_append_answer_seconds_count{Local="1",To="4"}', values: 0+600x20}
      - {series: 'raftring_append_answer_seconds_sum{Local="1",To="4"}', values: 0+0.06x8 50+0.06x11}
      - {series: 'raftring_append_answer_seconds_count{Local="1",To="5"}', values: 0+600x20}
      - {series: 'raftring_append_answer_seconds_sum{Local="1",To="5"}', values: 0+3x20}
      - {series: 'raftring_append_answer_seconds_count{Local="2",To="1"}', values: 10x20}
      - {series: 'raftring_append_answer_seconds_sum{Local="2",To="1"}', values: 10x20}
      - {series: 'raftring_append_answer_seconds_count{Local="6",To="7"}', values: 0+600x20}
      - {series: 'raftring_append_answer_seconds_sum{Local="6",To="7"}', values: 0+30x20}
      - {series: 'raftring_append_answer_seconds_count{Local="6",To="8"}', values: 0+600x20}
      - {series: 'raftring_append_answer_seconds_sum{Local="6",To="8"}', values: 0+60x20}
    promql_expr_test:
      - expr: &firing count by (alertname, Local, To, From) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftringSlowFollower",Local="1",To="3"}', value: 1}

  - name: peers that went down or were never reached, but not one that was removed
    interval: 1m
    input_series:
      - {series: 'raftring_lane_messages{Local="1",To="2",Lane="msgapp"}', values: 0x10}
      - {series: 'etcd_network_active_peers{Local="1",Remote="2"}', values: 1x10}
      - {series: 'raftring_lane_messages{Local="1",To="3",Lane="msgapp"}', values: 0x10}
      - {series: 'etcd_network_active_peers{Local="1",Remote="3"}', values: 1x5 0x4}
      - {series: 'raftring_lane_messages{Local="1",To="4",Lane="msgapp"}', values: 0x10}
      - {series: 'etcd_network_active_peers{Local="1",Remote="5"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftringPeerUnreachable",Local="1",To="3"}', value: 1}
          - {labels: '{alertname="RaftringPeerUnreachable",Local="1",To="4"}', value: 1}

  - name: the first event of a counter, until it is ten minutes old
    interval: 1m
    input_series:
      - {series: 'etcd_network_snapshot_send_failures{To="2"}', values: _x5 1x20}
      - {series: 'raftring_rejected_messages_total{Local="1",From="2",Reason="wrong_from"}', values: _x5 1x20}
      - {series: 'raftring_rejected_messages_total{Local="1",From="3",Reason="paused"}', values: _x5 1x20}
      - {series: 'raftring_core_panics_total{Core="0"}', values: 0x4 1x20}
      - {series: 'raftring_core_late_seconds_max{Core="0"}', values: 0x4 0.5x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RaftringSnapshotFailed",To="2"}', value: 1}
          - {labels: '{alertname="RaftringInvalidMessages",Local="1",From="2"}', value: 1}
          - {labels: '{alertname="RaftringPanic"}', value: 1}
          - {labels: '{alertname="RaftringCoreBlocked"}', value: 1}
      - {expr: *firing, eval_time: 20m, exp_samples: []}

  - name: an overload that lasts, but not a burst
    interval: 1m
    input_series:
      - {series: 'raftring_dropped_messages_total{Local="1",To="2",Reason="lane_bytes"}', values: 1+100x20}
      - {series: 'raftring_dropped_messages_total{Local="1",To="3",Reason="lane_bytes"}', values: 1x16 900x3}
      - {series: 'raftring_core_host_full_waits_total{Core="0"}', values: 0+5x20}
      - {series: 'etcd_network_peer_round_trip_time_seconds_count{To="2"}', values: 0+4x20}
      - {series: 'etcd_network_peer_round_trip_time_seconds_sum{To="2"}', values: 0+1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftringQueuesOverflow",Local="1",To="2"}', value: 1}
          - {labels: '{alertname="RaftringApplicationBehind"}', value: 1}
          - {labels: '{alertname="RaftringSlowRoundTrips",To="2"}', value: 1}

  - name: member 1 has every problem, and member 2 one election
    interval: 1m
    input_series:
      - {series: 'raftring_member_has_leader{Local="1"}', values: 1x15 0x4}
      - {series: 'raftring_member_has_leader{Local="2"}', values: 1x19 0}
      - {series: 'raftring_member_leader_changes_total{Local="1"}', values: 1+1x20}
      - {series: 'raftring_member_leader_changes_total{Local="2"}', values: 1x9 2x10}
      - {series: 'raftring_member_commit_index{Local="1"}', values: 0+2000x20}
      - {series: 'raftring_member_applied_index{Local="1"}', values: 0+1000x20}
      - {series: 'raftring_member_commit_index{Local="2"}', values: 10+2000x20}
      - {series: 'raftring_member_applied_index{Local="2"}', values: 0+2000x20}
      - {series: 'raftring_member_sync_seconds_bucket{Local="1",le="0.4096"}', values: 0+90x20}
      - {series: 'raftring_member_sync_seconds_bucket{Local="1",le="0.8192"}', values: 0+100x20}
      - {series: 'raftring_member_sync_seconds_bucket{Local="1",le="+Inf"}', values: 0+100x20}
      - {series: 'raftring_member_sync_seconds_bucket{Local="2",le="0.4096"}', values: 0+100x20}
      - {series: 'raftring_member_sync_seconds_bucket{Local="2",le="+Inf"}', values: 0+100x20}
      - {series: 'raftring_member_round_seconds_bucket{Local="1",le="0.8192"}', values: 0+90x20}
      - {series: 'raftring_member_round_seconds_bucket{Local="1",le="+Inf"}', values: 0+100x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftringNoLeader",Local="1"}', value: 1}
          - {labels: '{alertname="RaftringFrequentElections",Local="1"}', value: 1}
          - {labels: '{alertname="RaftringApplyBehind",Local="1"}', value: 1}
          - {labels: '{alertname="RaftringSlowSyncs",Local="1"}', value: 1}
          - {labels: '{alertname="RaftringSlowRounds",Local="1"}', value: 1}

  - name: a member that has stopped, but not one that has restarted or moved
    interval: 15s
    input_series:
      - {series: 'raftring_member_has_leader{job="a",instance="one",Local="1"}', values: 1x20 stale}
      - {series: 'raftring_member_ticks_total{job="a",instance="one",Local="1"}', values: 0+150x20 3000x280}
      - {series: 'raftring_member_has_leader{job="b",instance="other",Local="1"}', values: 1x300}
      - {series: 'raftring_member_has_leader{job="a",instance="two",Local="2"}', values: 1x37 stale _ 1x260}
      - {series: 'raftring_member_has_leader{job="a",instance="three",Local="3"}', values: 1x20 stale}
      - {series: 'raftring_member_has_leader{job="a",instance="four",Local="3"}', values: _x22 1x280}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftringMemberStopped",Local="1"}', value: 1}
      - {expr: *firing, eval_time: 70m, exp_samples: []}

  - name: a loop that is blocked, but not one without rounds, after a pause, or after a restart
    interval: 15s
    input_series:
      - {series: 'raftring_member_has_leader{Local="1"}', values: 1x40}
      - {series: 'raftring_member_ticks_total{Local="1"}', values: 0+150x20 3000x20}
      - {series: 'raftring_member_has_leader{Local="2"}', values: 1x40}
      - {series: 'raftring_member_ticks_total{Local="2"}', values: 0+150x35 5250x4}
      - {series: 'raftring_member_has_leader{Local="3"}', values: 1x40}
      - {series: 'raftring_member_ticks_total{Local="3"}', values: 0+150x33 1+150x6}
      - {series: 'raftring_member_round_seconds_count{Local="3"}', values: 5x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftringMemberHangs",Local="1"}', value: 1}

  - name: a state machine that hangs with one entry to apply, but not one that is idle or busy
    interval: 1m
    input_series:
      - {series: 'raftring_member_commit_index{Local="1"}', values: 7x3 8x7}
      - {series: 'raftring_member_applied_index{Local="1"}', values: 7x11}
      - {series: 'raftring_member_commit_index{Local="2"}', values: 7x11}
      - {series: 'raftring_member_applied_index{Local="2"}', values: 7x11}
      - {series: 'raftring_member_commit_index{Local="3"}', values: 100+10x11}
      - {series: 'raftring_member_applied_index{Local="3"}', values: 0+10x11}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftringApplyStalled",Local="1"}', value: 1}

  - name: a stopped member with its URL, but not the former id of a replaced disk, or a removed member
    interval: 15s
    input_series:
      - {series: 'raftring_member_has_leader{job="a",instance="one",Local="1"}', values: 1x80}
      - {series: 'raftring_member_has_leader{job="a",instance="two",Local="2"}', values: 1x20 stale}
      - {series: 'raftring_member_has_leader{job="a",instance="two",Local="22"}', values: _x22 1x58}
      - {series: 'raftring_member_has_leader{job="a",instance="three",Local="3"}', values: 1x20 stale}
      - {series: 'raftring_member_has_leader{job="a",instance="four",Local="4"}', values: 1x20 stale}
      - {series: 'raftring_member_info{job="a",Local="1",Member="1",Url="http://one"}', values: 1x80}
      - {series: 'raftring_member_info{job="a",Local="1",Member="2",Url="http://two"}', values: 1x22 stale}
      - {series: 'raftring_member_info{job="a",Local="1",Member="22",Url="http://two"}', values: _x23 1x57}
      - {series: 'raftring_member_info{job="a",Local="1",Member="3",Url="http://three"}', values: 1x20 stale}
      - {series: 'raftring_member_info{job="a",Local="1",Member="4",Url="http://four"}', values: 1x80}
      - {series: 'raftring_rejected_messages_total{job="a",Local="22",From="1",Reason="wrong_to"}', values: _x22 3 9x57}
    promql_expr_test:
      - {expr: *firing, eval_time: 7m, exp_samples: &stopped [{labels: '{alertname="RaftringMemberStopped",Local="4"}', value: 1}]}
      - {expr: *firing, eval_time: 12m, exp_samples: *stopped}
    alert_rule_test:
      - alertname: RaftringMemberStopped
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: a, instance: four, Local: "4", severity: critical}
            exp_annotations:
              summary: "Member 4 has stopped or cannot be scraped: see its log, and check its disk space."
              runbook: docs/troubleshooting.md#raftringmemberstopped
              url: http://four

  - name: all members have stopped, so none lists the others
    interval: 15s
    input_series:
      - {series: 'raftring_member_has_leader{job="a",Local="4"}', values: 1x20 stale}
      - {series: 'raftring_member_info{job="a",Local="4",Member="4",Url="http://four"}', values: 1x20 stale}
      - {series: 'raftring_member_info{job="b",Local="5",Member="5",Url="http://five"}', values: 1x80}
    promql_expr_test:
      - {expr: *firing, eval_time: 12m, exp_samples: *stopped}

  - name: messages for another member that keep coming
    interval: 1m
    input_series:
      - {series: 'raftring_rejected_messages_total{Local="1",From="2",Reason="wrong_to"}', values: 1+600x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="RaftringInvalidMessages",Local="1",From="2"}', value: 1}

  - name: a cluster that cannot lose a voter, but not in a rolling restart, or a single voter with a replica
    interval: 1m
    input_series:
      - {series: 'raftring_member_can_lose_voter{job="degraded",Local="1"}', values: 1x4 0x16}
      - {series: 'raftring_member_info{job="degraded",Local="1",Member="1",Role="voter"}', values: 1x20}
      - {series: 'raftring_member_info{job="degraded",Local="1",Member="2",Role="voter"}', values: 1x20}
      - {series: 'raftring_member_can_lose_voter{job="rolling",Local="1"}', values: 0x7 1 0x6 1 0x4}
      - {series: 'raftring_member_can_lose_voter{job="rolling",Local="2"}', values: 0x20}
      - {series: 'raftring_member_info{job="rolling",Local="1",Member="1",Role="voter"}', values: 1x20}
      - {series: 'raftring_member_info{job="rolling",Local="1",Member="2",Role="voter"}', values: 1x20}
      - {series: 'raftring_member_can_lose_voter{job="single",Local="1"}', values: 0x20}
      - {series: 'raftring_member_info{job="single",Local="1",Member="1",Role="voter"}', values: 1x20}
      - {series: 'raftring_member_info{job="single",Local="1",Member="2",Role="replica"}', values: 1x20}
      - {series: 'raftring_member_info{job="single",Local="2",Member="1",Role="voter"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftringCannotLoseVoter",job="degraded"}', value: 1}

  - name: a member that lags under two leaders, but not one that catches up, or a learner
    interval: 1m
    input_series:
      - {series: 'raftring_member_lag_entries{Local="1",Member="3",Role="voter"}', values: 0+500x14 stale}
      - {series: 'raftring_member_lag_entries{Local="2",Member="3",Role="voter"}', values: _x15 8000x5}
      - {series: 'raftring_member_lag_entries{Local="2",Member="4",Role="replica"}', values: 0x14 90000-9000x5}
      - {series: 'raftring_member_lag_entries{Local="2",Member="5",Role="learner"}', values: 90000x20}
    promql_expr_test:
      - expr: count by (alertname, Member) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftringMemberLags",Member="3"}', value: 1}

  - name: leaderless and failed shards, but not elections
    interval: 1m
    input_series:
      - {series: 'raftring_member_shards_leaderless{Local="1"}', values: 0x2 3x2}
      - {series: 'raftring_member_shards_leaderless{Local="2"}', values: 0 300 0x2 300}
      - {series: 'raftring_member_shards_failed{Local="1"}', values: 0x5}
      - {series: 'raftring_member_shards_failed{Local="3"}', values: 0x4 1}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RaftringShardsLeaderless",Local="1"}', value: 1}
          - {labels: '{alertname="RaftringShardsFailed",Local="3"}', value: 1}

  - name: under-replicated shards, once for their cluster, but not in a rolling restart
    interval: 1m
    input_series:
      - {series: 'raftring_member_shards_under_replicated{job="degraded",Local="1"}', values: 0x4 64x15}
      - {series: 'raftring_member_shards_under_replicated{job="degraded",Local="2"}', values: 0x4 64x15}
      - {series: 'raftring_member_shards_under_replicated{job="rolling",Local="1"}', values: 64x7 0 64x6 0 64x3}
      - {series: 'raftring_member_shards_under_replicated{job="healthy",Local="1"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftringShardsUnderReplicated",job="degraded"}', value: 1}

  - name: a stuck and a blocked rebalance, but not a slow or a suspended one, or one that waits for a restart
    interval: 1m
    input_series:
      - {series: 'raftring_member_moves_left{job="stuck",Local="1"}', values: 0x19 9x40}
      - {series: 'raftring_member_moves_left{job="stuck",Local="2"}', values: 0x19 9x40}
      - {series: 'raftring_member_moves_suspended{job="stuck",Local="1"}', values: 0x60}
      - {series: 'raftring_member_moves_blocked{job="stuck",Local="1"}', values: 0x60}
      - {series: 'raftring_member_moves_left{job="full",Local="1"}', values: 9x60}
      - {series: 'raftring_member_moves_suspended{job="full",Local="1"}', values: 0x60}
      - {series: 'raftring_member_moves_blocked{job="full",Local="1"}', values: 1x60}
      - {series: 'raftring_member_moves_left{job="slow",Local="1"}', values: 0x19 9x9 8x9 7x9 6x10}
      - {series: 'raftring_member_moves_left{job="suspended",Local="1"}', values: 9x60}
      - {series: 'raftring_member_moves_suspended{job="suspended",Local="1"}', values: 1x60}
      - {series: 'raftring_member_moves_blocked{job="suspended",Local="1"}', values: 0x60}
      - {series: 'raftring_member_moves_blocked{job="restart",Local="1"}', values: 0x54 1x5}
      - {series: 'raftring_member_moves_left{job="even",Local="1"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="RaftringRebalanceStuck",job="stuck"}', value: 1}
          - {labels: '{alertname="RaftringMovesBlocked",job="full"}', value: 1}

  - name: an absent member, once for its cluster, but not one that has returned
    interval: 1m
    input_series:
      - {series: 'raftring_member_absent_members{job="lost",Local="1"}', values: 0x2 1x2}
      - {series: 'raftring_member_absent_members{job="lost",Local="2"}', values: 0x2 1x2}
      - {series: 'raftring_member_absent_members{job="back",Local="1"}', values: 1x3 0x1}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RaftringMemberAbsent",job="lost"}', value: 1}

  - name: a problem that two members report, and one that has ended
    interval: 1m
    input_series:
      - {series: 'raftring_member_problems{job="lasting",Local="1",Kind="broken_link"}', values: 1x6}
      - {series: 'raftring_member_problems{job="lasting",Local="2",Kind="broken_link"}', values: 1x6}
      - {series: 'raftring_member_problems{job="brief",Local="1",Kind="slow_member"}', values: 1x3 0x2}
    promql_expr_test:
      - expr: count by (alertname, job, Kind) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RaftringProblem",job="lasting",Kind="broken_link"}', value: 1}

  - name: little room while a snapshot still fits, but not during a backup; a failed snapshot; a superseded cluster
    interval: 1m
    input_series:
      - {series: 'raftring_member_snapshot_room_bytes{Local="1"}', values: 1400x20}
      - {series: 'raftring_member_snapshot_size_bytes{Local="1"}', values: 1000x20}
      - {series: 'raftring_member_snapshot_room_bytes{Local="2"}', values: 2000x12 1000x7}
      - {series: 'raftring_member_snapshot_size_bytes{Local="2"}', values: 1000x20}
      - {series: 'raftring_member_snapshot_failures_total{Local="2"}', values: 0 1x19}
      - {series: 'raftring_member_snapshot_failures_total{Local="3"}', values: 0x15 1x4}
      - {series: 'raftring_member_superseded{Local="2"}', values: 0x20}
      - {series: 'raftring_member_superseded{Local="4"}', values: 0x19 1}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftringLittleSnapshotRoom",Local="1"}', value: 1}
          - {labels: '{alertname="RaftringSnapshotNotTaken",Local="3"}', value: 1}
          - {labels: '{alertname="RaftringSuperseded",Local="4"}', value: 1}

  - name: certificates that expire in a week and in an hour, one that has expired, and one that was renewed
    interval: 1m
    input_series:
      - {series: 'raftring_tls_expiry_timestamp_seconds{Local="1",File="trusted_ca_file"}', values: 604800x10}
      - {series: 'raftring_tls_expiry_timestamp_seconds{Local="2",File="cert_file"}', values: 3600x10}
      - {series: 'raftring_tls_expiry_timestamp_seconds{Local="3",File="cert_file"}', values: 60x10}
      - {series: 'raftring_tls_expiry_timestamp_seconds{Local="4",File="cert_file"}', values: 3600x5 7776000x4}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftringCertificateExpiresSoon",Local="1"}', value: 1}
          - {labels: '{alertname="RaftringCertificateExpires",Local="2"}', value: 1}
          - {labels: '{alertname="RaftringCertificateExpires",Local="3"}', value: 1}
