# promtool test rules alerts_test.yml
# Each test has a time at which nothing fires yet, and a later one at which exactly one alert fires.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: "LedgerdNodeDown: a restart is no alert"
    interval: 1m
    input_series:
      - {series: 'up{job="ledgerd", instance="a"}', values: 1 0 1 0x5}
      - {series: 'up{job="other", instance="c"}', values: 0x9}
    promql_expr_test:
      - {expr: &firing 'count without (severity, alertstate) (ALERTS{alertstate="firing"})', eval_time: 4m, exp_samples: []}
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="LedgerdNodeDown", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdMemberDown: one node that is cut off accuses only itself"
    interval: 1m
    input_series:
      - {series: 'ledgerd_member_up{job="ledgerd", instance="a", member="a"}', values: 1x9}
      - {series: 'ledgerd_member_up{job="ledgerd", instance="a", member="b"}', values: 1 0x8}
      - {series: 'ledgerd_member_up{job="ledgerd", instance="b", member="a"}', values: 1 0x8}
      - {series: 'ledgerd_member_up{job="ledgerd", instance="b", member="b"}', values: 1x9}
      - {series: 'ledgerd_member_up{job="ledgerd", instance="c", member="a"}', values: 1 0x8}
      - {series: 'ledgerd_member_up{job="ledgerd", instance="c", member="b"}', values: 1x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m, exp_samples: []}
      - {expr: *firing, eval_time: 3m, exp_samples: [{labels: '{alertname="LedgerdMemberDown", job="ledgerd", member="a"}', value: 1}]}

  - name: "LedgerdNoQuorum: a short loss is no alert"
    interval: 1m
    input_series:
      - {series: 'ledgerd_quorum{job="ledgerd", instance="a"}', values: 1 0 1 0 0}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: []}
      - {expr: *firing, eval_time: 4m, exp_samples: [{labels: '{alertname="LedgerdNoQuorum", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdNoSpare: not for a single node"
    interval: 1m
    input_series:
      - {series: 'ledgerd_spare_failures{job="ledgerd", instance="a"}', values: 1 0x9}
      - {series: 'ledgerd_spare_failures_planned{job="ledgerd", instance="a"}', values: 1x9}
      - {series: 'ledgerd_spare_failures{job="ledgerd2", instance="b"}', values: 0x9}
      - {series: 'ledgerd_spare_failures_planned{job="ledgerd2", instance="b"}', values: 0x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdNoSpare", job="ledgerd"}', value: 1}]}

  - name: "LedgerdApplicationNoSpare: not for an application with one writer"
    interval: 1m
    input_series:
      - {series: 'ledgerd_spare_failures{job="ledgerd", instance="a"}', values: 1x9}
      - {series: 'ledgerd_app_spare_failures{job="ledgerd", instance="a", app="postgres"}', values: 1 0x9}
      - {series: 'ledgerd_app_spare_failures_planned{job="ledgerd", instance="a", app="postgres"}', values: 1x9}
      - {series: 'ledgerd_app_spare_failures{job="ledgerd", instance="a", app="kv"}', values: 0x9}
      - {series: 'ledgerd_app_spare_failures_planned{job="ledgerd", instance="a", app="kv"}', values: 0x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdApplicationNoSpare", job="ledgerd", app="postgres"}', value: 1}]}

  - name: "LedgerdMemberNotCounted: it answers"
    interval: 1m
    input_series:
      - {series: 'ledgerd_member_counts{job="ledgerd", instance="a", member="b"}', values: 1 0x9}
      - {series: 'ledgerd_member_up{job="ledgerd", instance="a", member="b"}', values: 1x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdMemberNotCounted", job="ledgerd", member="b"}', value: 1}]}

  - name: "LedgerdApplicationNotReady: a standby stalls"
    interval: 1m
    input_series:
      - {series: 'ledgerd_app_unready_members{job="ledgerd", instance="a", app="postgres"}', values: 0 1x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - {expr: *firing, eval_time: 16m, exp_samples: [{labels: '{alertname="LedgerdApplicationNotReady", job="ledgerd", app="postgres"}', value: 1}]}

  - name: "LedgerdLogTimeOff: also behind"
    interval: 1m
    input_series:
      - {series: 'ledgerd_log_time_ahead_seconds{job="ledgerd", instance="a"}', values: 15 -3600x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdLogTimeOff", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdClockWrong: a slow scrape is no alert"
    interval: 1m
    input_series:
      - {series: 'ledgerd_clock_timestamp_seconds{job="ledgerd", instance="a"}', values: 1 30+60x9}
      - {series: 'ledgerd_clock_timestamp_seconds{job="ledgerd2", instance="b"}', values: 1+60x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdClockWrong", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdLogDamaged: damage that lasts"
    interval: 1m
    input_series:
      - {series: 'ledgerd_log_damaged{job="ledgerd", instance="a"}', values: 0 1x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdLogDamaged", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdDiskDamagesData: for a day after a repair at the start"
    interval: 4m
    input_series:
      - {series: 'ledgerd_scrub_repairs{job="ledgerd", instance="a"}', values: 1x400}
    promql_expr_test:
      - {expr: *firing, eval_time: 25h, exp_samples: []}
      - {expr: *firing, eval_time: 1m, exp_samples: [{labels: '{alertname="LedgerdDiskDamagesData", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdScrubOld: no pass for 30 days"
    interval: 1m
    input_series:
      - {series: 'ledgerd_scrub_last_pass_timestamp_seconds{job="ledgerd", instance="a"}', values: -2592000+0x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 60m, exp_samples: []}
      - {expr: *firing, eval_time: 61m, exp_samples: [{labels: '{alertname="LedgerdScrubOld", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdNodeWarns: a warning that lasts"
    interval: 1m
    input_series:
      - {series: 'ledgerd_warnings{job="ledgerd", instance="a"}', values: 0 1x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdNodeWarns", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdNodeRestarts: the fifth restart"
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="ledgerd", instance="a"}', values: 0+60x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="LedgerdNodeRestarts", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdWriterChanges: the tenth takeover"
    interval: 1m
    input_series:
      - {series: 'ledgerd_postgres_term{job="ledgerd", instance="a"}', values: 1+1x12}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="LedgerdWriterChanges", job="ledgerd"}', value: 1}]}

  - name: "LedgerdApplicationStopped: only the stopped one"
    interval: 1m
    input_series:
      - {series: 'ledgerd_app_running{job="ledgerd", instance="a", app="kv"}', values: 1 0 0}
      - {series: 'ledgerd_app_running{job="ledgerd", instance="a", app="ledger"}', values: 1 1 1}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - {expr: *firing, eval_time: 2m, exp_samples: [{labels: '{alertname="LedgerdApplicationStopped", job="ledgerd", instance="a", app="kv"}', value: 1}]}

  - name: "LedgerdDiskFull: below two reserves"
    interval: 1m
    input_series:
      - {series: 'ledgerd_disk_free_bytes{job="ledgerd", instance="a"}', values: 3e9 2.2e9 2e9 2e9}
      - {series: 'ledgerd_disk_reserve_bytes{job="ledgerd", instance="a"}', values: 1073741824x3}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m, exp_samples: []}
      - {expr: *firing, eval_time: 3m, exp_samples: [{labels: '{alertname="LedgerdDiskFull", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdDiskFull: without a reserve"
    interval: 1m
    input_series:
      - {series: 'ledgerd_disk_free_bytes{job="ledgerd", instance="a"}', values: 3e8 3e8 2e8 2e8}
      - {series: 'ledgerd_disk_reserve_bytes{job="ledgerd", instance="a"}', values: 0x3}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m, exp_samples: []}
      - {expr: *firing, eval_time: 3m, exp_samples: [{labels: '{alertname="LedgerdDiskFull", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdDiskFilling: a steady disk is no alert"
    interval: 1m
    input_series:
      - {series: 'ledgerd_disk_free_bytes{job="ledgerd", instance="a"}', values: 20000000000-20000000x130}
      - {series: 'ledgerd_disk_free_bytes{job="ledgerd", instance="b"}', values: 20000000000x130}
      - {series: 'ledgerd_disk_size_bytes{job="ledgerd", instance="a"}', values: 100000000000x130}
      - {series: 'ledgerd_disk_reserve_bytes{job="ledgerd", instance="a"}', values: 1000000000x130}
      - {series: 'ledgerd_disk_size_bytes{job="ledgerd", instance="b"}', values: 100000000000x130}
      - {series: 'ledgerd_disk_reserve_bytes{job="ledgerd", instance="b"}', values: 1000000000x130}
    promql_expr_test:
      - {expr: *firing, eval_time: 110m, exp_samples: []}
      - {expr: *firing, eval_time: 125m, exp_samples: [{labels: '{alertname="LedgerdDiskFilling", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdSlowDisk: 200 ms against 50 ms"
    interval: 1m
    input_series:
      - {series: 'ledgerd_log_sync_seconds_sum{job="ledgerd", instance="a"}', values: 0+20x9}
      - {series: 'ledgerd_log_sync_seconds_sum{job="ledgerd", instance="b"}', values: 0+5x9}
      - {series: 'ledgerd_log_sync_seconds_count{job="ledgerd", instance="a"}', values: 0+100x9}
      - {series: 'ledgerd_log_sync_seconds_count{job="ledgerd", instance="b"}', values: 0+100x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdSlowDisk", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdBackupOld: against a backup that goes on"
    interval: 1m
    input_series:
      - {series: 'ledgerd_backup_last_success_timestamp_seconds{job="ledgerd", instance="a"}', values: 0x25}
      - {series: 'ledgerd_backup_last_success_timestamp_seconds{job="ledgerd", instance="b"}', values: 0+60x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - {expr: *firing, eval_time: 21m, exp_samples: [{labels: '{alertname="LedgerdBackupOld", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdBackupFails: against a single error"
    interval: 1m
    input_series:
      - {series: 'ledgerd_backup_errors_total{job="ledgerd", instance="a"}', values: 0+1x35}
      - {series: 'ledgerd_backup_errors_total{job="ledgerd", instance="b"}', values: 0 1x35}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m, exp_samples: []}
      - {expr: *firing, eval_time: 31m, exp_samples: [{labels: '{alertname="LedgerdBackupFails", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdBackupUnproven: against a busy log, and an idle one"
    interval: 1m
    input_series:
      - {series: 'ledgerd_backup_lsn{job="ledgerd", instance="a"}', values: 100x20}
      - {series: 'ledgerd_backup_proven_lsn{job="ledgerd", instance="a"}', values: 100 100 40x18}
      - {series: 'ledgerd_backup_lsn{job="ledgerd", instance="b"}', values: 100+100x20}
      - {series: 'ledgerd_backup_proven_lsn{job="ledgerd", instance="b"}', values: 90+100x20}
      - {series: 'ledgerd_backup_lsn{job="ledgerd", instance="c"}', values: 100x20}
      - {series: 'ledgerd_backup_proven_lsn{job="ledgerd", instance="c"}', values: 100x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 16m, exp_samples: []}
      - {expr: *firing, eval_time: 17m, exp_samples: [{labels: '{alertname="LedgerdBackupUnproven", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdBackupDamaged: against damage that is repaired"
    interval: 1m
    input_series:
      - {series: 'ledgerd_backup_damaged_objects{job="ledgerd", instance="a"}', values: 1x16}
      - {series: 'ledgerd_backup_damaged_objects{job="ledgerd", instance="b"}', values: 1 1 0x14}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="LedgerdBackupDamaged", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdHistoryMissing: against a new node that copies"
    interval: 1m
    input_series:
      - {series: 'ledgerd_files_bytes{job="ledgerd", instance="a", app="topics", state="missing"}', values: 99x17}
      - {series: 'ledgerd_files_bytes{job="ledgerd", instance="b", app="topics", state="missing"}', values: 99-1x17}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - {expr: *firing, eval_time: 17m, exp_samples: [{labels: '{alertname="LedgerdHistoryMissing", job="ledgerd", instance="a", app="topics", state="missing"}', value: 1}]}

  - name: "LedgerdOutboxBlocked: against a short wait"
    interval: 1m
    input_series:
      - {series: 'ledgerd_postgres_blocked_outboxes{job="ledgerd", instance="a"}', values: 1x6}
      - {series: 'ledgerd_postgres_blocked_outboxes{job="ledgerd", instance="b"}', values: 1 0x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="LedgerdOutboxBlocked", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdIndexFailing: against a short wait"
    interval: 1m
    input_series:
      - {series: 'ledgerd_postgres_failing_indexes{job="ledgerd", instance="a"}', values: 1x6}
      - {series: 'ledgerd_postgres_failing_indexes{job="ledgerd", instance="b"}', values: 1 0x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="LedgerdIndexFailing", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdHistoryFailed"
    interval: 1m
    input_series:
      - {series: 'ledgerd_ledger_history_failed{job="ledgerd", instance="a"}', values: 1x10}
      - {series: 'ledgerd_ledger_history_failed{job="ledgerd", instance="b"}', values: 0x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="LedgerdHistoryFailed", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdCertificateExpiring: 13 days against 15"
    interval: 1m
    input_series:
      - {series: 'ledgerd_port_certificate_expiry_timestamp_seconds{job="ledgerd", instance="a", port="kv"}', values: 1123200x20}
      - {series: 'ledgerd_port_certificate_expiry_timestamp_seconds{job="ledgerd", instance="a", port="rpc"}', values: 1296000x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="LedgerdCertificateExpiring", job="ledgerd", instance="a", port="kv"}', value: 1}]}

  - name: "LedgerdMixedVersions: an upgrade may take two hours"
    interval: 1m
    input_series:
      - {series: 'ledgerd_member_versions{job="ledgerd", instance="a"}', values: 1 2x125}
    promql_expr_test:
      - {expr: *firing, eval_time: 120m, exp_samples: []}
      - {expr: *firing, eval_time: 121m, exp_samples: [{labels: '{alertname="LedgerdMixedVersions", job="ledgerd"}', value: 1}]}

  - name: "LedgerdRequestsFail: refused requests and rare failures are no alert"
    interval: 1m
    input_series:
      - {series: 'ledgerd_requests_total{job="ledgerd", instance="a", protocol="etcd", outcome="ok"}', values: 0+900x20}
      - {series: 'ledgerd_requests_total{job="ledgerd", instance="a", protocol="etcd", outcome="failed"}', values: 0+100x20}
      - {series: 'ledgerd_requests_total{job="ledgerd", instance="a", protocol="sql", outcome="refused"}', values: 0+900x20}
      - {series: 'ledgerd_requests_total{job="ledgerd", instance="a", protocol="sql", outcome="failed"}', values: 0x20}
      - {series: 'ledgerd_requests_total{job="ledgerd", instance="a", protocol="kafka", outcome="failed"}', values: 0+1x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 12m, exp_samples: [{labels: '{alertname="LedgerdRequestsFail", job="ledgerd", instance="a", protocol="etcd"}', value: 1}]}

  - name: "LedgerdMemberBehind: a busy member is no alert"
    interval: 1m
    input_series:
      - {series: 'ledgerd_member_lag_entries{job="ledgerd", instance="a", member="a"}', values: 20000x20}
      - {series: 'ledgerd_member_lag_entries{job="ledgerd", instance="a", member="b"}', values: 500x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="LedgerdMemberBehind", job="ledgerd", member="a"}', value: 1}]}

  - name: "LedgerdQuotaAlmostUsed: from 80 % on"
    interval: 1m
    input_series:
      - {series: 'ledgerd_app_state_bytes{job="ledgerd", instance="a", app="kv"}', values: 80 81x20}
      - {series: 'ledgerd_app_quota_bytes{job="ledgerd", instance="a", app="kv"}', values: 100x21}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - {expr: *firing, eval_time: 16m, exp_samples: [{labels: '{alertname="LedgerdQuotaAlmostUsed", job="ledgerd", app="kv"}', value: 1}]}

  - name: "LedgerdPoolAlmostFull: from 80 % on"
    interval: 1m
    input_series:
      - {series: 'ledgerd_app_pool_used{job="ledgerd", instance="a", app="zookeeper", param="max_sessions"}', values: 80 81x10}
      - {series: 'ledgerd_app_pool_limit{job="ledgerd", instance="a", app="zookeeper", param="max_sessions"}', values: 100x11}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdPoolAlmostFull", job="ledgerd", app="zookeeper", param="max_sessions"}', value: 1}]}

  - name: "LedgerdLinkRelayed: for a quarter of an hour"
    interval: 1m
    input_series:
      - {series: 'ledgerd_peer_relayed_links{job="ledgerd", instance="a"}', values: 0 1x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - {expr: *firing, eval_time: 16m, exp_samples: [{labels: '{alertname="LedgerdLinkRelayed", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdHistoriesDiffer: at the first claim"
    interval: 1m
    input_series:
      - {series: 'ledgerd_log_dissent_total{job="ledgerd", instance="a"}', values: 0 0 0 1}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m, exp_samples: []}
      - {expr: *firing, eval_time: 3m, exp_samples: [{labels: '{alertname="LedgerdHistoriesDiffer", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdReceiptsWait: for over a minute"
    interval: 1m
    input_series:
      - {series: 'ledgerd_notary_unsigned_seconds{job="ledgerd", instance="a"}', values: 60 120+60x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="LedgerdReceiptsWait", job="ledgerd"}', value: 1}]}

  - name: "LedgerdWitnessFails: for a quarter of an hour"
    interval: 1m
    input_series:
      - {series: 'ledgerd_notary_witness_up{job="ledgerd", instance="a", witness="auditor"}', values: 1 0x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - {expr: *firing, eval_time: 16m, exp_samples: [{labels: '{alertname="LedgerdWitnessFails", job="ledgerd", witness="auditor"}', value: 1}]}

  - name: "LedgerdWitnessInconsistent: at once"
    interval: 1m
    input_series:
      - {series: 'ledgerd_notary_witness_inconsistent{job="ledgerd", instance="a", witness="auditor"}', values: 0 0 1}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - {expr: *firing, eval_time: 2m, exp_samples: [{labels: '{alertname="LedgerdWitnessInconsistent", job="ledgerd", witness="auditor"}', value: 1}]}

  - name: "LedgerdParentUnreachable: a restart of the parent's node is no alert"
    interval: 1m
    input_series:
      - {series: 'ledgerd_parent_up{job="ledgerd", instance="a"}', values: 1 0 1 0x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="LedgerdParentUnreachable", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdParentCommitOpen: a busy child with failing senders is no alert"
    interval: 1m
    input_series:
      - {series: 'ledgerd_parent_open_commits{job="ledgerd", instance="a"}', values: 64x10}
      - {series: 'ledgerd_parent_open_seconds{job="ledgerd", instance="a"}', values: 2 65 65 65 60+60x6}
      - {series: 'ledgerd_parent_forgotten_commits{job="ledgerd", instance="a"}', values: 0x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: []}
      - {expr: *firing, eval_time: 7m, exp_samples: [{labels: '{alertname="LedgerdParentCommitOpen", job="ledgerd", instance="a"}', value: 1}]}

  - name: "LedgerdParentOutcomeForgotten: in place of LedgerdParentCommitOpen"
    interval: 1m
    input_series:
      - {series: 'ledgerd_parent_open_seconds{job="ledgerd", instance="a"}', values: 0+60x10}
      - {series: 'ledgerd_parent_forgotten_commits{job="ledgerd", instance="a"}', values: 0 1x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - {expr: *firing, eval_time: 9m, exp_samples: [{labels: '{alertname="LedgerdParentOutcomeForgotten", job="ledgerd", instance="a"}', value: 1}]}
