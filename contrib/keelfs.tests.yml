# Tests of the alerts: `promtool test rules keelfs.tests.yml`
rule_files: [keelfs.rules.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster raises no alert
    interval: 1m
    input_series:
      - series: up{job="keelfs", instance="a"}
        values: 1x120
      - series: keelfs_raft_has_leader{job="keelfs", instance="a"}
        values: 1x120
      - series: keelfs_raft_has_leader{job="keelfs", instance="b"}
        values: 0x120
      - series: keelfs_member_responds{job="keelfs", instance="a", member="1"}
        values: 1x120
      - series: keelfs_nodes_may_fail{job="keelfs", instance="a"}
        values: 0x120
      - series: keelfs_member_lag_entries{job="keelfs", instance="a", member="2"}
        values: 20x120
      - series: keelfs_raft_leader_changes_total{job="keelfs", instance="a"}
        values: 0+1x3 4x116
      - series: keelfs_log_sync_duration_seconds_bucket{job="keelfs", instance="a", le="0.025"}
        values: 0+100x120
      - series: keelfs_log_sync_duration_seconds_bucket{job="keelfs", instance="a", le="+Inf"}
        values: 0+100x120
      - series: keelfs_disk_free_bytes{job="keelfs", instance="a"}
        values: 900000000000-100000000x120
      - series: keelfs_log_size_bytes{job="keelfs", instance="a"}
        values: 100000000000x120
      - series: keelfs_disk_full{job="keelfs", instance="a"}
        values: 0x120
      - series: keelfs_scrub_damaged_parts{job="keelfs", instance="a"}
        values: 0x120
      - series: keelfs_differing_nodes{job="keelfs", instance="a"}
        values: 0x120
      - series: keelfs_fuse_failures_total{job="keelfs-mounts", instance="m", error="EIO"}
        values: 3x120
      - series: process_start_time_seconds{job="keelfs", instance="a"}
        values: 100x60 200x59
    alert_rule_test:
      - {alertname: KeelfsNoMajority, eval_time: 2h}
      - {alertname: KeelfsMemberDown, eval_time: 2h}
      - {alertname: KeelfsNoFailureTolerated, eval_time: 2h}
      - {alertname: KeelfsLinkDown, eval_time: 2h}
      - {alertname: KeelfsNotScraped, eval_time: 2h}
      - {alertname: KeelfsMemberLags, eval_time: 2h}
      - {alertname: KeelfsManyElections, eval_time: 1h}
      - {alertname: KeelfsDiskSlow, eval_time: 2h}
      - {alertname: KeelfsDiskFillsUp, eval_time: 2h}
      - {alertname: KeelfsDiskFull, eval_time: 2h}
      - {alertname: KeelfsDamage, eval_time: 2h}
      - {alertname: KeelfsStateDiffers, eval_time: 2h}
      - {alertname: KeelfsMountFails, eval_time: 2h}
      - {alertname: KeelfsChangesLost, eval_time: 2h}
      - {alertname: KeelfsRestarts, eval_time: 2h}

  - name: a follower reaches neither node 3, which runs, nor node 4, which is down
    interval: 1m
    input_series:
      - series: keelfs_member_responds{job="keelfs", instance="a", member="3"}
        values: 1x10
      - series: keelfs_member_responds{job="keelfs", instance="a", member="4"}
        values: 0x10
      - series: keelfs_link_down_seconds{job="keelfs", instance="b", member="3"}
        values: 0+60x10
      - series: keelfs_link_down_seconds{job="keelfs", instance="b", member="4"}
        values: 0+60x10
    alert_rule_test:
      - alertname: KeelfsLinkDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: b, member: "3"}
            exp_annotations: {summary: "The link from b to node 3 is down, or drops large packets"}

  - name: a mount that writes behind is killed
    interval: 1m
    input_series:
      - series: keelfs_delegation_abandoned_timestamp_seconds{job="keelfs", instance="a"}
        values: 0 0 100x80
    alert_rule_test:
      - {alertname: KeelfsChangesLost, eval_time: 1m}
      - alertname: KeelfsChangesLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: keelfs}
            exp_annotations: {summary: A mount with write-behind may have lost its last changes}
      - {alertname: KeelfsChangesLost, eval_time: 70m}

  - name: two of five nodes are down
    interval: 1m
    input_series:
      - series: up{job="keelfs", instance="d"}
        values: 1 0x20
      - series: keelfs_nodes_may_fail{job="keelfs", instance="a"}
        values: 2 0x20
      - series: keelfs_member_responds{job="keelfs", instance="a", member="1"}
        values: 1x20
      - series: keelfs_member_responds{job="keelfs", instance="a", member="2"}
        values: 1x20
      - series: keelfs_member_responds{job="keelfs", instance="a", member="3"}
        values: 1x20
      - series: keelfs_member_responds{job="keelfs", instance="a", member="4"}
        values: 1 0x20
    alert_rule_test:
      - {alertname: KeelfsMemberDown, eval_time: 5m}
      - alertname: KeelfsMemberDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: a, member: "4"}
            exp_annotations: {summary: Node 4 of keelfs does not respond}
      - alertname: KeelfsNoFailureTolerated
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: keelfs, instance: a}
            exp_annotations: {summary: keelfs stops when one more node fails}
      - alertname: KeelfsNotScraped
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: d}
            exp_annotations: {summary: d of keelfs does not report metrics}

  - name: everything else that can go wrong
    interval: 1m
    input_series:
      - series: keelfs_raft_has_leader{job="keelfs", instance="a"}
        values: 0x60
      - series: keelfs_raft_has_leader{job="keelfs", instance="b"}
        values: 1 0x59
      - series: keelfs_member_lag_entries{job="keelfs", instance="a", member="2"}
        values: 20000x60
      - series: keelfs_raft_leader_changes_total{job="keelfs", instance="a"}
        values: 0+1x60
      - series: keelfs_log_sync_duration_seconds_bucket{job="keelfs", instance="a", le="0.1"}
        values: 0+0x60
      - series: keelfs_log_sync_duration_seconds_bucket{job="keelfs", instance="a", le="0.5"}
        values: 0+100x60
      - series: keelfs_log_sync_duration_seconds_bucket{job="keelfs", instance="a", le="+Inf"}
        values: 0+100x60
      - series: keelfs_disk_free_bytes{job="keelfs", instance="a"}
        values: 1073741824x60
      - series: keelfs_log_size_bytes{job="keelfs", instance="a"}
        values: 100000000000x60
      - series: keelfs_disk_free_bytes{job="keelfs", instance="b"}
        values: 900000000000-1000000000x60
      - series: keelfs_log_size_bytes{job="keelfs", instance="b"}
        values: 1000000000x60
      - series: keelfs_disk_full{job="keelfs", instance="a"}
        values: 1x60
      - series: keelfs_scrub_damaged_parts{job="keelfs", instance="a"}
        values: 2x60
      - series: keelfs_differing_nodes{job="keelfs", instance="a"}
        values: 1x60
      - series: keelfs_fuse_failures_total{job="keelfs-mounts", instance="m", error="EROFS"}
        values: 0+3x60
      - series: process_start_time_seconds{job="keelfs", instance="a"}
        values: 100+100x60
    alert_rule_test:
      - alertname: KeelfsNoMajority
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: keelfs}
            exp_annotations: {summary: "keelfs has no majority: files cannot be read or changed"}
      - alertname: KeelfsMemberLags
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: a, member: "2"}
            exp_annotations: {summary: Node 2 of keelfs lacks 20000 changes}
      - alertname: KeelfsManyElections
        eval_time: 1h
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: a}
            exp_annotations: {summary: keelfs has changed its leader 60 times in an hour}
      - alertname: KeelfsDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: a}
            exp_annotations: {summary: The disk of a needs 496ms to sync a change}
      - alertname: KeelfsDiskFillsUp
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: a}
            exp_annotations: {summary: The disk of a has 1GiB left}
          - exp_labels: {severity: warning, job: keelfs, instance: b}
            exp_annotations: {summary: The disk of b has 800.9GiB left}
      - alertname: KeelfsDiskFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: keelfs, instance: a}
            exp_annotations: {summary: The disk of a is full}
      - alertname: KeelfsDamage
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: a}
            exp_annotations: {summary: a found 2 damaged parts on its disk}
      - alertname: KeelfsStateDiffers
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: keelfs, instance: a}
            exp_annotations: {summary: a and 1 other nodes have different contents}
      - alertname: KeelfsMountFails
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs-mounts, instance: m, error: EROFS}
            exp_annotations: {summary: Programs on the mount m get the error EROFS}
      - alertname: KeelfsRestarts
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: a}
            exp_annotations: {summary: a of keelfs has restarted 10 times in an hour}

  - name: one node lacks a revocation, and a quota is nearly full
    interval: 1m
    input_series:
      - series: keelfs_keys_revoked_hash{job="keelfs", instance="a"}
        values: 0x5 281474976710655x55
      - series: keelfs_keys_revoked_hash{job="keelfs", instance="b"}
        values: 0x30 281474976710655x30
      - series: keelfs_quota_fullest_ratio{job="keelfs", instance="a"}
        values: 0.5x10 0.95x50
    alert_rule_test:
      - alertname: KeelfsKeysDiffer
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs}
            exp_annotations: {summary: "The nodes of keelfs accept different certificates, or one has refused its new one"}
      - {alertname: KeelfsKeysDiffer, eval_time: 40m}
      - {alertname: KeelfsQuotaFillsUp, eval_time: 10m}
      - alertname: KeelfsQuotaFillsUp
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs}
            exp_annotations: {summary: A directory of keelfs uses 95% of its quota}

  - name: the keys of a client reach their last 60 days after 15 minutes
    interval: 1m
    input_series:
      - series: keelfs_keys_expiry_timestamp_seconds{job="keelfs", instance="a"}
        values: 99999999x60
      - series: keelfs_keys_invited_expiry_timestamp_seconds{job="keelfs", instance="a"}
        values: 5184900x60
    alert_rule_test:
      - {alertname: KeelfsKeysExpire, eval_time: 20m}
      - alertname: KeelfsKeysExpire
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs}
            exp_annotations: {summary: Certificates of keelfs expire within 60 days}

  - name: a schedule of snapshots fails
    interval: 1m
    input_series:
      - series: keelfs_tree_snapshot_schedule_failing{job="keelfs", instance="a", name="hourly"}
        values: 0x10 1x10
    alert_rule_test:
      - {alertname: KeelfsScheduleFails, eval_time: 5m}
      - alertname: KeelfsScheduleFails
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, name: hourly}
            exp_annotations: {summary: The schedule hourly of keelfs cannot take its snapshots}

  - name: a nightly backup fails, and another is overdue
    interval: 1m
    input_series:
      - series: keelfs_backup_failed{job="keelfs", instance="a", machine="keel1"}
        values: 0x10 1x10
      - series: keelfs_backup_overdue{job="keelfs", instance="a", machine="keel1"}
        values: 0x21
      - series: keelfs_backup_failed{job="keelfs", instance="a", machine="keel2"}
        values: 0x21
      - series: keelfs_backup_overdue{job="keelfs", instance="a", machine="keel2"}
        values: 0x10 1x10
    alert_rule_test:
      - {alertname: KeelfsBackupFails, eval_time: 10m}
      - alertname: KeelfsBackupFails
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, machine: keel1}
            exp_annotations: {summary: "The nightly backup of keelfs on keel1 has failed, or is overdue"}
          - exp_labels: {severity: warning, job: keelfs, machine: keel2}
            exp_annotations: {summary: "The nightly backup of keelfs on keel2 has failed, or is overdue"}

  - name: programs are fenced
    interval: 1m
    input_series:
      - series: keelfs_fenced_programs{job="keelfs", instance="a"}
        values: 0x10 2x10
    alert_rule_test:
      - {alertname: KeelfsProgramsFenced, eval_time: 10m}
      - alertname: KeelfsProgramsFenced
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: keelfs}
            exp_annotations: {summary: Mounts of keelfs refuse 2 running programs}

  - name: a node lacks its mount
    interval: 1m
    input_series:
      - series: keelfs_mount_down{job="keelfs", instance="a", reason="nothing is mounted there"}
        values: 1x5
    alert_rule_test:
      - {alertname: KeelfsMountDown, eval_time: 2m}
      - alertname: KeelfsMountDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: keelfs, instance: a}
            exp_annotations: {summary: The mount of a is down}

  - name: programs are stranded
    interval: 1m
    input_series:
      - series: keelfs_stranded_programs{job="keelfs", instance="a"}
        values: 0x10 2x10
    alert_rule_test:
      - {alertname: KeelfsProgramsStranded, eval_time: 12m}
      - alertname: KeelfsProgramsStranded
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: keelfs}
            exp_annotations: {summary: 2 containers or services on keelfs have not come back}

  - name: a witness fills up
    interval: 1m
    input_series:
      - series: keelfs_disk_free_bytes{job="keelfs", instance="w"}
        values: 1073741824x20
      - series: keelfs_witness_kept_bytes{job="keelfs", instance="w"}
        values: 0+100000000x20
    alert_rule_test:
      - {alertname: KeelfsWitnessFillsUp, eval_time: 10m}
      - alertname: KeelfsWitnessFillsUp
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: w}
            exp_annotations: {summary: The witness w has 1GiB left for an absent node}

  - name: other programs fill a small disk and a large one
    interval: 1m
    input_series:
      - series: keelfs_disk_free_bytes{job="keelfs", instance="small"}
        values: 8589934592x40
      - series: keelfs_disk_size_bytes{job="keelfs", instance="small"}
        values: 100000000000x40
      - series: keelfs_log_size_bytes{job="keelfs", instance="small"}
        values: 1000000000x40
      - series: keelfs_disk_free_bytes{job="keelfs", instance="large"}
        values: 800000000000x40
      - series: keelfs_disk_size_bytes{job="keelfs", instance="large"}
        values: 10000000000000x40
    alert_rule_test:
      - alertname: KeelfsDiskFillsUp
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: small}
            exp_annotations: {summary: The disk of small has 8GiB left}

  - name: a disk hangs, and the sessions run out
    interval: 1m
    input_series:
      - series: keelfs_disk_hangs{job="keelfs", instance="a"}
        values: 0x5 1x5
      - series: keelfs_sessions{job="keelfs", instance="a"}
        values: 9000x5 9001x5
    alert_rule_test:
      - {alertname: KeelfsDiskHangs, eval_time: 5m}
      - {alertname: KeelfsSessionsRunOut, eval_time: 5m}
      - alertname: KeelfsDiskHangs
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: a}
            exp_annotations: {summary: The disk of a hangs}
      - alertname: KeelfsSessionsRunOut
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs}
            exp_annotations: {summary: keelfs uses 9001 of its 10000 sessions}

  - name: one node loses its log, and another runs out of inodes
    interval: 1m
    input_series:
      - series: keelfs_data_missing{job="keelfs", instance="a", reason="log is missing"}
        values: _x5 1x5
      - series: keelfs_disk_unusable{job="keelfs", instance="b", reason="no free inode"}
        values: _x5 1x5
    alert_rule_test:
      - {alertname: KeelfsDataMissing, eval_time: 4m}
      - {alertname: KeelfsDiskUnusable, eval_time: 4m}
      - alertname: KeelfsDataMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: keelfs, instance: a}
            exp_annotations: {summary: "a lacks files, and could not start again"}
      - alertname: KeelfsDiskUnusable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: b}
            exp_annotations: {summary: b cannot use its disk}

  - name: a node crashes again and again
    interval: 1m
    input_series:
      - series: keelfs_crashes{job="keelfs", instance="a"}
        values: 0 1 2 3
    alert_rule_test:
      - {alertname: KeelfsCrashes, eval_time: 2m}
      - alertname: KeelfsCrashes
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: keelfs, instance: a}
            exp_annotations: {summary: a has crashed 3 times in a row}
