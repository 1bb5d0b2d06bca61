# Prometheus rules for a store. docs/how-to/monitor.md says what to do about each alert.
groups:
- name: engram
  rules:
  - alert: EngramMemberDown
    expr: up{job=~"engram.*"} == 0
    for: 3m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} does not answer"}
  - alert: EngramNoLeader
    expr: etcd_server_has_leader{job=~"engram.*"} == 0
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} has no leader"}
  - alert: EngramLeaderChangesOften
    expr: increase(etcd_server_leader_changes_seen_total{job=~"engram.*"}[15m]) > 3
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} saw more than three leader changes in 15 minutes"}
  - alert: EngramWritesFail
    expr: rate(etcd_server_proposals_failed_total{job=~"engram.*"}[5m]) > 0
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} keeps failing to commit writes"}
  - alert: EngramSlowDisk
    expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"engram.*"}[5m])) > 0.1
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} needs over 100 ms to sync its log"}
  - alert: EngramQuotaNearlyFull
    expr: etcd_mvcc_db_total_size_in_use_in_bytes{job=~"engram.*"} / (etcd_server_quota_backend_bytes > 0) > 0.8
    for: 5m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} uses over 80% of its quota"}
  - alert: EngramDiskNearlyFull
    expr: engram_disk_available_bytes{job=~"engram.*"} / engram_disk_size_bytes < 0.1
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} has less than a tenth of its {{ $labels.volume }} volume free"}
  - alert: EngramDiskNearReserve
    expr: engram_disk_available_bytes{job=~"engram.*"} / engram_disk_reserve_bytes < 1.5
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} is or will soon be short of space on its {{ $labels.volume }} volume"}
  - alert: EngramDiskFull
    expr: engram_storage_fault{job=~"engram.*", reason="full"} == 1
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} lags because its disk is full"}
  - alert: EngramNoMajorityHasSpace
    expr: engram_disk_shortage{job=~"engram.*", scope="cluster"} == 1
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} rejects new data because no running majority has disk space"}
  - alert: EngramDiskHangs
    expr: engram_storage_fault{job=~"engram.*", reason="stalled"} == 1
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} waits for a disk that does not respond"}
  - alert: EngramFilesDamaged
    expr: engram_storage_fault{job=~"engram.*", reason="damaged"} == 1
    for: 0m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} has damaged data files"}
  - alert: EngramRepairFailed
    expr: engram_repair_failed{job=~"engram.*"} == 1
    for: 0m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} reports that an automatic repair has failed"}
  - alert: EngramSourceDiverged
    expr: engram_follow_alarm{job=~"engram.*"} == 1
    for: 0m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} and the cluster that it follows have diverged"}
  - alert: EngramCopyBehind
    expr: engram_follow_lag_seconds{job=~"engram.*"} > 60 or engram_follow_failing{job=~"engram.*"} == 1
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} and the cluster that it follows are not kept equal"}
  - alert: EngramBackupBehind
    expr: engram_backup_gap_seconds{job=~"engram.*"} > 60 or engram_backup_failing{job=~"engram.*"} == 1
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} cannot keep its {{ $labels.archive }} archive current"}
  - alert: EngramBackupDead
    expr: engram_backup_gap_seconds{job=~"engram.*",archive="shared"} > 3600
    for: 5m
    labels: {severity: critical}
    annotations: {summary: "The archive of {{ $labels.instance }} lacks more than an hour of writes"}
  - alert: EngramBackupDamaged
    expr: engram_backup_damaged_files{job=~"engram.*"} > 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "The {{ $labels.archive }} archive of {{ $labels.instance }} has missing or damaged files"}
  - alert: EngramBackupLacksKeys
    expr: engram_backup_lacks_keys{job=~"engram.*"} == 1
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "The archive of {{ $labels.instance }} lacks the cluster's keys"}
  - alert: EngramBackupRetentionShortened
    expr: engram_backup_retention_shortened{job=~"engram.*",archive="shared"} == 1
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "The archive of {{ $labels.instance }} does not reach back as far as its retention"}
  - alert: EngramBackupRehearsalFailed
    expr: engram_backup_rehearsal_failed{job=~"engram.*"} == 1
    for: 0m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} could not restore its {{ $labels.archive }} archive"}
  - alert: EngramPrefixQuotaNearlyFull
    expr: engram_prefix_quota_max_ratio{job=~"engram.*"} > 0.9
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "A prefix on {{ $labels.instance }} uses more than 90% of its quota"}
  - alert: EngramAuditLinesLost
    expr: increase(engram_audit_lost_lines_total{job=~"engram.*"}[10m]) > 0
    for: 0m
    labels: {severity: warning}
    annotations: {summary: "Lines are missing from the audit log of {{ $labels.instance }}"}
  - alert: EngramCertificateExpires
    expr: (engram_certificate_expiration_timestamp_seconds{job=~"engram.*"} - time()) / 86400 < 14
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "The {{ $labels.usage }} certificate ({{ $labels.listener }}) of {{ $labels.instance }} expires within 14 days"}
  - alert: EngramStateDiffers
    expr: increase(engram_raft_digest_mismatches_total{job=~"engram.*"}[15m]) > 0
    for: 0m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} and a peer hold different data"}
  - alert: EngramFileDescriptorsLow
    expr: process_open_fds{job=~"engram.*"} / process_max_fds > 0.8
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} uses over 80% of its file descriptors"}
