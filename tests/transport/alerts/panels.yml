# For `promtool test rules`. `mod.rs` writes the queries of the dashboard into a file of recording rules.
rule_files: [dashboard.yml]

tests:
  - name: a commit index that decreases, as after a restart, is no burst of commits
    interval: 15s
    input_series:
      - {series: 'raftring_member_commit_index{job="a",instance="busy"}', values: 1000000+1500x8}
      - {series: 'raftring_member_commit_index{job="a",instance="restarted"}', values: 1000000x6 999999x1}
    promql_expr_test:
      - expr: commits
        eval_time: 2m
        exp_samples:
          - {labels: 'commits{job="a",instance="busy"}', value: 100}
          - {labels: 'commits{job="a",instance="restarted"}', value: 0}
