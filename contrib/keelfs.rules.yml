# Alerts for Prometheus. docs/monitoring.md says how to install them, and what to do about each.
#
# Each cluster is one job, whose name begins with "keelfs". Only the leader knows which members respond, so only its values exist.
groups:
  - name: keelfs
    rules:
      - alert: KeelfsNoMajority
        expr: max by (job) (keelfs_raft_has_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no majority: files cannot be read or changed"

      - alert: KeelfsMemberDown
        expr: keelfs_member_responds == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.member }} of {{ $labels.job }} does not respond"

      - alert: KeelfsLinkDown
        expr: keelfs_link_down_seconds >= 8 and on (job, member) keelfs_member_responds == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The link from {{ $labels.instance }} to node {{ $labels.member }} is down, or drops large packets"

      - alert: KeelfsNoFailureTolerated
        expr: keelfs_nodes_may_fail == 0 and on (instance) count by (instance) (keelfs_member_responds) > 2
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} stops when one more node fails"

      - alert: KeelfsNotScraped
        expr: up{job=~"keelfs.*"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} does not report metrics"

      - alert: KeelfsMemberLags
        expr: keelfs_member_lag_entries >= 5000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.member }} of {{ $labels.job }} lacks {{ $value }} changes"

      - alert: KeelfsManyElections
        expr: increase(keelfs_raft_leader_changes_total[1h]) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has changed its leader {{ $value | humanize }} times in an hour"

      - alert: KeelfsDiskSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(keelfs_log_sync_duration_seconds_bucket[10m]))) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} needs {{ $value | humanizeDuration }} to sync a change"

      - alert: KeelfsWitnessFillsUp
        expr: |
          keelfs_disk_free_bytes < clamp_min(keelfs_witness_kept_bytes, 1 * 2^30)
          unless on (job) min by (job) (keelfs_member_ready) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The witness {{ $labels.instance }} has {{ $value | humanize1024 }}B left for an absent node"

      - alert: KeelfsDiskFillsUp
        expr: |
          keelfs_disk_free_bytes < 0.1 * clamp_min(keelfs_disk_size_bytes or keelfs_disk_free_bytes + keelfs_log_size_bytes, 2^30) < 200 * 2^30
          or (keelfs_disk_free_bytes and predict_linear(keelfs_disk_free_bytes[6h], 24 * 3600) < 0)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left"

      - alert: KeelfsDiskFull
        expr: keelfs_disk_full == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"

      - alert: KeelfsDiskHangs
        expr: keelfs_disk_hangs == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} hangs"

      - alert: KeelfsDataMissing
        expr: max by (job, instance) (keelfs_data_missing) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} lacks files, and could not start again"

      - alert: KeelfsDiskUnusable
        expr: max by (job, instance) (keelfs_disk_unusable) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use its disk"

      - alert: KeelfsDamage
        expr: keelfs_scrub_damaged_parts > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} found {{ $value }} damaged parts on its disk"

      - alert: KeelfsStateDiffers
        expr: keelfs_differing_nodes > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} and {{ $value }} other nodes have different contents"

      - alert: KeelfsKeysDiffer
        expr: |
          max by (job) (keelfs_keys_revoked_hash) != min by (job) (keelfs_keys_revoked_hash)
          or max by (job) (keelfs_keys_authorities_hash) != min by (job) (keelfs_keys_authorities_hash)
          or max by (job) (keelfs_keys_reload_failed) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The nodes of {{ $labels.job }} accept different certificates, or one has refused its new one"

      - alert: KeelfsKeysExpire
        expr: |
          min by (job) (keelfs_keys_expiry_timestamp_seconds) - time() < 60 * 86400
          or min by (job) (keelfs_keys_invited_expiry_timestamp_seconds) - time() < 60 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Certificates of {{ $labels.job }} expire within 60 days"

      - alert: KeelfsQuotaFillsUp
        expr: max by (job) (keelfs_quota_fullest_ratio) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A directory of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its quota"

      - alert: KeelfsSessionsRunOut
        expr: max by (job) (keelfs_sessions) > 0.9 * 10000
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} uses {{ $value }} of its 10000 sessions"

      - alert: KeelfsScheduleFails
        expr: max by (job, name) (keelfs_tree_snapshot_schedule_failing) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The schedule {{ $labels.name }} of {{ $labels.job }} cannot take its snapshots"

      - alert: KeelfsBackupFails
        expr: max by (job, machine) (keelfs_backup_failed + keelfs_backup_overdue) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The nightly backup of {{ $labels.job }} on {{ $labels.machine }} has failed, or is overdue"

      - alert: KeelfsProgramsFenced
        expr: max by (job) (keelfs_fenced_programs) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Mounts of {{ $labels.job }} refuse {{ $value }} running programs"

      - alert: KeelfsProgramsStranded
        expr: max by (job) (keelfs_stranded_programs) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} containers or services on {{ $labels.job }} have not come back"

      - alert: KeelfsMountDown
        expr: max by (job, instance) (keelfs_mount_down) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "The mount of {{ $labels.instance }} is down"

      - alert: KeelfsMountFails
        expr: sum by (job, instance, error) (rate(keelfs_fuse_failures_total[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Programs on the mount {{ $labels.instance }} get the error {{ $labels.error }}"

      - alert: KeelfsChangesLost
        expr: max by (job) (delta(keelfs_lost_changes[1h]) > 0 or (keelfs_delegation_abandoned_timestamp_seconds > 0) > time() - 3600 < time() + 3600)
        labels:
          severity: critical
        annotations:
          summary: A mount with write-behind may have lost its last changes

      - alert: KeelfsCrashes
        expr: keelfs_crashes >= 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has crashed {{ $value }} times in a row"

      - alert: KeelfsRestarts
        expr: changes(process_start_time_seconds{job=~"keelfs.*"}[1h]) > 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has restarted {{ $value }} times in an hour"
