# Unit tests of alerts.yml. Run them with: promtool test rules deploy/alerts_test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m

tests:
  - name: a node that is down for two minutes
    interval: 1m
    input_series:
      - series: 'up{job="skiff",instance="a:9464"}'
        values: 1 0x5
      - series: 'up{job="skiff",instance="b:9464"}'
        values: 1x6
      - series: 'up{job="web",instance="c:80"}'
        values: 0x6
    alert_rule_test:
      - { eval_time: 2m, alertname: SkiffNodeDown, exp_alerts: [] }
      - eval_time: 4m
        alertname: SkiffNodeDown
        exp_alerts:
          - exp_labels: { job: skiff, instance: "a:9464", severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#a-node-is-down
              summary: a:9464 does not answer scrapes

  - name: a quota is nearly reached, and then reached
    interval: 1m
    input_series:
      - series: 'skiff_condition{node="a",code="etcd-quota-low",impact="warning"}'
        values: 1x6 0x3
      - series: 'skiff_condition{node="a",code="etcd-quota-reached",impact="degraded"}'
        values: 0x6 1x3
    alert_rule_test:
      - { eval_time: 6m, alertname: SkiffRequestsRefused, exp_alerts: [] }
      - eval_time: 6m
        alertname: SkiffLimitApproaching
        exp_alerts:
          - exp_labels: { node: a, code: etcd-quota-low, impact: warning, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#conditions
              summary: "a may soon refuse requests: etcd-quota-low"
      - eval_time: 9m
        alertname: SkiffRequestsRefused
        exp_alerts:
          - exp_labels: { node: a, code: etcd-quota-reached, impact: degraded, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#conditions
              summary: "a refuses requests: etcd-quota-reached"

  - name: a node cannot save its state
    interval: 1m
    input_series:
      - series: 'skiff_condition{node="a",code="data-unsaved",impact="warning"}'
        values: 1x6
    alert_rule_test:
      - { eval_time: 6m, alertname: SkiffLimitApproaching, exp_alerts: [] }
      - eval_time: 6m
        alertname: SkiffDataUnsaved
        exp_alerts:
          - exp_labels: { node: a, code: data-unsaved, impact: warning, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#data-is-corrupt-or-missing
              summary: "a has corrupt data and could lose writes if it restarts"

  - name: a failover is not an outage, but a lost quorum is
    interval: 1m
    input_series:
      - series: 'skiff_state{job="skiff",node="a",state="leader"}'
        values: 1 1 0 0 0 0 0
      - series: 'skiff_state{job="skiff",node="b",state="leader"}'
        values: 0 0 1 1 0 0 0
      - series: 'up{job="skiff",instance="a:9464"}'
        values: 1x6
    alert_rule_test:
      - { eval_time: 3m, alertname: SkiffNoLeader, exp_alerts: [] }
      - eval_time: 6m
        alertname: SkiffNoLeader
        exp_alerts:
          - exp_labels: { job: skiff, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#the-cluster-has-no-leader
              summary: No node of skiff reports that it is the leader

  - name: all nodes are down
    interval: 1m
    input_series:
      - series: 'up{job="skiff",instance="a:9464"}'
        values: 0x3
    alert_rule_test:
      - eval_time: 2m
        alertname: SkiffNoLeader
        exp_alerts:
          - exp_labels: { job: skiff, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#the-cluster-has-no-leader
              summary: No node of skiff reports that it is the leader

  - name: no fault tolerance, across a leader change and not for a single node
    interval: 1m
    input_series:
      - series: 'skiff_tolerated_failures{job="skiff",node="a"}'
        values: 1 0 0 0 NaN NaN NaN NaN
      - series: 'skiff_tolerated_failures{job="skiff",node="b"}'
        values: NaN NaN NaN NaN 0 0 0 0
      - series: 'skiff_voters{job="skiff",node="a"}'
        values: 3x7
      - series: 'skiff_voters{job="skiff",node="b"}'
        values: 3x7
      - series: 'skiff_tolerated_failures{job="skiff-dev",node="a"}'
        values: 0x7
      - series: 'skiff_voters{job="skiff-dev",node="a"}'
        values: 1x7
    alert_rule_test:
      - { eval_time: 5m, alertname: SkiffNoFaultTolerance, exp_alerts: [] }
      - eval_time: 7m
        alertname: SkiffNoFaultTolerance
        exp_alerts:
          - exp_labels: { job: skiff, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#the-cluster-tolerates-no-failure
              summary: One more failure stops skiff

  - name: a disconnected peer, but not a removed one
    interval: 1m
    input_series:
      - series: 'skiff_peer_connected{job="skiff",node="a",peer="b"}'
        values: 1 0x6
      - series: 'skiff_peer_connected{job="skiff",node="a",peer="c"}'
        values: 0 NaN NaN NaN NaN NaN NaN NaN
    alert_rule_test:
      - { eval_time: 4m, alertname: SkiffPeerDisconnected, exp_alerts: [] }
      - eval_time: 7m
        alertname: SkiffPeerDisconnected
        exp_alerts:
          - exp_labels: { job: skiff, node: a, peer: b, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#members-are-disconnected
              summary: a has no connection to b

  - name: repeated elections, but not a rolling restart
    interval: 1m
    input_series:
      - series: 'skiff_leader_changes_total{job="skiff",node="a"}'
        values: 1x15 2 3 4 4x20 4+1x20
    alert_rule_test:
      - { eval_time: 30m, alertname: SkiffFrequentElections, exp_alerts: [] }
      - eval_time: 59m
        alertname: SkiffFrequentElections
        exp_alerts:
          - exp_labels: { job: skiff, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#elections-are-frequent
              summary: The leader of skiff keeps changing

  - name: a lagging member
    interval: 1m
    input_series:
      - series: 'skiff_peer_trails_by_seconds{job="skiff",node="a",peer="b"}'
        values: 0+60x8
      - series: 'skiff_peer_trails_by_seconds{job="skiff",node="a",peer="c"}'
        values: 1x8
    alert_rule_test:
      - { eval_time: 4m, alertname: SkiffReplicationLag, exp_alerts: [] }
      - eval_time: 8m
        alertname: SkiffReplicationLag
        exp_alerts:
          - exp_labels: { job: skiff, node: a, peer: b, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#a-member-lags
              summary: b is more than 30 s behind the leader

  - name: a stuck state machine, but not a busy or idle one
    interval: 1m
    input_series:
      - series: 'skiff_apply_lag_entries{job="skiff",node="a"}'
        values: 5x8
      - series: 'skiff_applied_index{job="skiff",node="a"}'
        values: 1 2 3x6
      - series: 'skiff_apply_lag_entries{job="skiff",node="b"}'
        values: 5x8
      - series: 'skiff_applied_index{job="skiff",node="b"}'
        values: 0+100x8
      - series: 'skiff_apply_lag_entries{job="skiff",node="c"}'
        values: 0x8
      - series: 'skiff_applied_index{job="skiff",node="c"}'
        values: 3x8
    alert_rule_test:
      - { eval_time: 3m, alertname: SkiffStateMachineStuck, exp_alerts: [] }
      - eval_time: 8m
        alertname: SkiffStateMachineStuck
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#the-state-machine-is-stuck
              summary: a does not apply committed entries

  - name: divergence
    interval: 1m
    input_series:
      - series: 'skiff_replicas_differ_total{job="skiff",node="a"}'
        values: 0 0 1
    alert_rule_test:
      - { eval_time: 1m, alertname: SkiffDiverged, exp_alerts: [] }
      - eval_time: 2m
        alertname: SkiffDiverged
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#members-have-diverged
              summary: a found that the members' states differ

  - name: a migration fails
    interval: 1m
    input_series:
      - series: 'skiff_condition{job="skiff",node="a",code="migration-failed",impact="warning"}'
        values: 0 0 1x10
    alert_rule_test:
      - { eval_time: 1m, alertname: SkiffMigrationFailed, exp_alerts: [] }
      - { eval_time: 10m, alertname: SkiffLimitApproaching, exp_alerts: [] }
      - eval_time: 2m
        alertname: SkiffMigrationFailed
        exp_alerts:
          - exp_labels:
              { job: skiff, node: a, code: migration-failed, impact: warning, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#a-migration-has-failed
              summary: A migration has failed on a, which keeps its old schema

  - name: a volume fills
    interval: 1m
    input_series:
      - series: 'skiff_disk_free_bytes{job="skiff",node="a"}'
        values: 50x11 20x11 8x3
      - series: 'skiff_disk_total_bytes{job="skiff",node="a"}'
        values: 100x27
    alert_rule_test:
      - { eval_time: 11m, alertname: SkiffDiskLow, exp_alerts: [] }
      - eval_time: 23m
        alertname: SkiffDiskLow
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#a-disk-is-full
              summary: The volume of a has less than 25% free
      - { eval_time: 23m, alertname: SkiffDiskAlmostFull, exp_alerts: [] }
      - eval_time: 26m
        alertname: SkiffDiskAlmostFull
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#a-disk-is-full
              summary: The volume of a has less than 10% free

  - name: a slow disk beside a fast one
    interval: 1m
    input_series:
      - series: 'skiff_write_seconds_bucket{job="skiff",node="a",le="0.1"}'
        values: 0+90x15
      - series: 'skiff_write_seconds_bucket{job="skiff",node="a",le="0.25"}'
        values: 0+100x15
      - series: 'skiff_write_seconds_bucket{job="skiff",node="a",le="+Inf"}'
        values: 0+100x15
      - series: 'skiff_write_seconds_bucket{job="skiff",node="b",le="0.1"}'
        values: 0+100x15
      - series: 'skiff_write_seconds_bucket{job="skiff",node="b",le="0.25"}'
        values: 0+100x15
      - series: 'skiff_write_seconds_bucket{job="skiff",node="b",le="+Inf"}'
        values: 0+100x15
    alert_rule_test:
      - { eval_time: 5m, alertname: SkiffSlowDisk, exp_alerts: [] }
      - eval_time: 15m
        alertname: SkiffSlowDisk
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#a-disk-is-slow
              summary: More than 1% of the log writes of a take over 100 ms

  - name: a storage error fires and resolves
    interval: 1m
    input_series:
      - series: 'skiff_storage_trouble_total{job="skiff",node="a"}'
        values: 0 0 1x15
    alert_rule_test:
      - { eval_time: 1m, alertname: SkiffStorageErrors, exp_alerts: [] }
      - eval_time: 3m
        alertname: SkiffStorageErrors
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#data-is-corrupt-or-missing
              summary: a had slow, refused or failed disk operations
      - { eval_time: 15m, alertname: SkiffStorageErrors, exp_alerts: [] }

  - name: a certificate with a lifetime of 100 minutes
    interval: 1m
    input_series:
      - series: 'skiff_tls_certificate_not_before_seconds{job="skiff",node="a"}'
        values: 0x110
      - series: 'skiff_tls_certificate_not_after_seconds{job="skiff",node="a"}'
        values: 6000x110
    alert_rule_test:
      - { eval_time: 79m, alertname: SkiffCertificateExpiring, exp_alerts: [] }
      - eval_time: 95m
        alertname: SkiffCertificateExpiring
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#a-certificate-expires
              summary: The certificate of a is in the last fifth of its lifetime
      - { eval_time: 89m, alertname: SkiffCertificateExpiryImminent, exp_alerts: [] }
      - eval_time: 91m
        alertname: SkiffCertificateExpiryImminent
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#a-certificate-expires
              summary: The certificate or a CA of a is about to expire or has expired
      - eval_time: 105m
        alertname: SkiffCertificateExpiryImminent
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#a-certificate-expires
              summary: The certificate or a CA of a is about to expire or has expired

  - name: a CA with a lifetime of 100 minutes
    interval: 1m
    input_series:
      - series: 'skiff_tls_ca_not_before_seconds{job="skiff",node="a"}'
        values: 0x110
      - series: 'skiff_tls_ca_not_after_seconds{job="skiff",node="a"}'
        values: 6000x110
    alert_rule_test:
      - { eval_time: 79m, alertname: SkiffCaExpiring, exp_alerts: [] }
      - eval_time: 95m
        alertname: SkiffCaExpiring
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#a-certificate-expires
              summary: A CA that a trusts is in the last fifth of its lifetime
      - eval_time: 91m
        alertname: SkiffCertificateExpiryImminent
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#a-certificate-expires
              summary: The certificate or a CA of a is about to expire or has expired

  - name: a rejected reload, but not files that were briefly incomplete
    interval: 1m
    input_series:
      - series: 'skiff_tls_reload_failed{job="skiff",node="a"}'
        values: 0 1x6
      - series: 'skiff_tls_reload_failed{job="skiff",node="b"}'
        values: 0 1 0x5
    alert_rule_test:
      - { eval_time: 2m, alertname: SkiffTlsReloadFailed, exp_alerts: [] }
      - eval_time: 7m
        alertname: SkiffTlsReloadFailed
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#tls-files-are-rejected
              summary: a rejected its new TLS files

  - name: an unfinished migration, but not a node without TLS
    interval: 1m
    input_series:
      - series: 'skiff_tls_required{job="skiff",node="a"}'
        values: 0x65
      - series: 'skiff_tls_certificate_not_after_seconds{job="skiff",node="a"}'
        values: 90000000x65
      - series: 'skiff_tls_required{job="skiff",node="b"}'
        values: 0x65
    alert_rule_test:
      - { eval_time: 30m, alertname: SkiffPlaintextAccepted, exp_alerts: [] }
      - eval_time: 65m
        alertname: SkiffPlaintextAccepted
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#access-is-too-open
              summary: a has a certificate but still accepts plaintext connections

  - name: backups that stopped on all hosts, but not on one of two
    interval: 1m
    input_series:
      - series: 'skiff_backup_timestamp_seconds{job="skiff-stale",instance="a"}'
        values: 60x1620
      - series: 'skiff_backup_timestamp_seconds{job="skiff",instance="a"}'
        values: 0x1620
      - series: 'skiff_backup_timestamp_seconds{job="skiff",instance="b"}'
        values: 60x1440 86400x180
    alert_rule_test:
      - { eval_time: 26h, alertname: SkiffBackupTooOld, exp_alerts: [] }
      - eval_time: 27h
        alertname: SkiffBackupTooOld
        exp_alerts:
          - exp_labels: { job: skiff-stale, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#backups-are-too-old
              summary: skiff-stale has no backup from the last 26 hours

  - name: a CronJob that never succeeded, and one that did
    interval: 1m
    input_series:
      - series: 'kube_cronjob_created{namespace="a",cronjob="skiff-backup"}'
        values: 0x1620
      - series: 'kube_cronjob_created{namespace="b",cronjob="skiff-backup"}'
        values: 0x1620
      - series: 'kube_cronjob_status_last_successful_time{namespace="b",cronjob="skiff-backup"}'
        values: 60x1440 86400x180
    alert_rule_test:
      - { eval_time: 26h, alertname: SkiffBackupJobTooOld, exp_alerts: [] }
      - eval_time: 27h
        alertname: SkiffBackupJobTooOld
        exp_alerts:
          - exp_labels: { namespace: a, cronjob: skiff-backup, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#backups-are-too-old
              summary: a/skiff-backup has not succeeded in the last 26 hours

  - name: three leaders, but not a failover, the groups of a host, or the leader of another job
    interval: 1m
    input_series:
      - { series: 'skiff_state{job="skiff-split",node="a",state="leader"}', values: 1x6 }
      - { series: 'skiff_state{job="skiff-split",node="b",state="leader"}', values: 1x6 }
      - { series: 'skiff_state{job="skiff-split",node="c",state="leader"}', values: 1x6 }
      - { series: 'skiff_state{job="skiff",node="a",state="leader"}', values: 1x3 0x2 }
      - { series: 'skiff_state{job="skiff",node="b",state="leader"}', values: 0x2 1x3 }
      - { series: 'skiff_state{job="skiff",node="c",state="follower"}', values: 1x6 }
      - { series: 'skiff_state{job="skiff-hosts",node="a",group="1",state="leader"}', values: 1x6 }
      - { series: 'skiff_state{job="skiff-hosts",node="b",group="2",state="leader"}', values: 1x6 }
    alert_rule_test:
      - { eval_time: 1m, alertname: SkiffSeveralLeaders, exp_alerts: [] }
      - eval_time: 3m
        alertname: SkiffSeveralLeaders
        exp_alerts:
          - exp_labels: { job: skiff-split, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#two-instances
              summary: 3 nodes of skiff-split lead at once

  - name: two instances, but not the former instance of a node
    interval: 1m
    input_series:
      - { series: 'skiff_instance_info{job="skiff-split",node="a",cluster_instance="1"}', values: 1x3 }
      - { series: 'skiff_instance_info{job="skiff-split",node="b",cluster_instance="1"}', values: 1x3 }
      - { series: 'skiff_instance_info{job="skiff-split",node="c",cluster_instance="2"}', values: 1x3 }
      - { series: 'skiff_instance_info{job="skiff",node="a",cluster_instance="3"}', values: 1x3 }
      - { series: 'skiff_instance_info{job="skiff",node="b",cluster_instance="3"}', values: 1x3 }
      - { series: 'skiff_instance_info{job="skiff",node="b",cluster_instance="4"}', values: 0x3 }
    alert_rule_test:
      - eval_time: 3m
        alertname: SkiffSeveralInstances
        exp_alerts:
          - exp_labels: { job: skiff-split, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#two-instances
              summary: The nodes of skiff-split belong to 2 instances with separate data

  - name: a job loses all its targets, while another loses one
    interval: 1m
    input_series:
      - { series: 'up{job="skiff-gone",instance="a"}', values: 1 1 stale }
      - { series: 'up{job="skiff",instance="a"}', values: 1 1 stale }
      - { series: 'up{job="skiff",instance="b"}', values: 1x10 }
      - { series: 'up{job="web",instance="c"}', values: 1 1 stale }
    alert_rule_test:
      - { eval_time: 6m, alertname: SkiffTargetsAbsent, exp_alerts: [] }
      - eval_time: 8m
        alertname: SkiffTargetsAbsent
        exp_alerts:
          - exp_labels: { job: skiff-gone, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#prometheus-has-no-targets
              summary: Prometheus has no targets for skiff-gone

  - name: the only job loses its targets, and the alert outlasts the job's history
    interval: 1m
    input_series:
      - { series: 'up{job="skiff",instance="a"}', values: 1 1 stale }
    alert_rule_test:
      - eval_time: 8m
        alertname: SkiffTargetsAbsent
        exp_alerts:
          - exp_labels: { job: skiff, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#prometheus-has-no-targets
              summary: Prometheus has no targets for skiff
      - eval_time: 25h
        alertname: SkiffTargetsAbsent
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#prometheus-has-no-targets
              summary: Prometheus has no targets for any Skiff job

  - name: the backup metric disappears, but not if it moves, never existed, or its job is gone
    interval: 1m
    input_series:
      - { series: 'up{job="skiff-replaced",instance="b"}', values: 1x40 }
      - { series: 'skiff_backup_timestamp_seconds{job="skiff-replaced",instance="a"}', values: 60 60 stale }
      - { series: 'up{job="skiff-moved",instance="b"}', values: 1x40 }
      - { series: 'skiff_backup_timestamp_seconds{job="skiff-moved",instance="a"}', values: 60 60 stale }
      - { series: 'skiff_backup_timestamp_seconds{job="skiff-moved",instance="b"}', values: _x10 60x30 }
      - { series: 'up{job="skiff-cronjob",instance="a"}', values: 1x40 }
      - { series: 'skiff_backup_timestamp_seconds{job="skiff-gone",instance="a"}', values: 60 60 stale }
    alert_rule_test:
      - { eval_time: 30m, alertname: SkiffBackupMetricAbsent, exp_alerts: [] }
      - eval_time: 35m
        alertname: SkiffBackupMetricAbsent
        exp_alerts:
          - exp_labels: { job: skiff-replaced, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#backups-are-too-old
              summary: No node of skiff-replaced reports the age of its backups any more

  - name: a stuck leader task has an alert of its own
    interval: 1m
    input_series:
      - series: 'skiff_condition{node="a",code="leader-task-stuck",impact="warning"}'
        values: 0 1x6
    alert_rule_test:
      - { eval_time: 1m, alertname: SkiffLeaderTaskStuck, exp_alerts: [] }
      - { eval_time: 7m, alertname: SkiffLimitApproaching, exp_alerts: [] }
      - eval_time: 2m
        alertname: SkiffLeaderTaskStuck
        exp_alerts:
          - exp_labels: { node: a, code: leader-task-stuck, impact: warning, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#a-leader-task-is-stuck
              summary: A leader task on a does not end, and cannot run there again

  - name: hosts lead groups, and then none
    interval: 1m
    input_series:
      - series: 'up{job="skiff",instance="a:9464"}'
        values: 1x6
      - series: 'skiff_host_groups{job="skiff",node="a",state="leading"}'
        values: 8x3 0x2
      - series: 'skiff_host_groups{job="skiff",node="b",state="leading"}'
        values: 0x6
    alert_rule_test:
      - { eval_time: 3m, alertname: SkiffNoLeader, exp_alerts: [] }
      - eval_time: 6m
        alertname: SkiffNoLeader
        exp_alerts:
          - exp_labels: { job: skiff, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#the-cluster-has-no-leader
              summary: No node of skiff reports that it is the leader

  - name: repeated elections on hosts, but not a rolling restart or a drained host
    interval: 1m
    input_series:
      - series: 'skiff_leader_changes_total{job="skiff",node="a"}'
        values: 100x15 200 300 400 400x20 400+100x20
      - series: 'skiff_host_groups{job="skiff",node="a",state="running"}'
        values: 100x60
      - series: 'skiff_leader_changes_total{job="skiff",node="b"}'
        values: 100x15 200x44
      - series: 'skiff_host_groups{job="skiff",node="b",state="running"}'
        values: 100x16 0x43
      - series: 'skiff_leader_changes_total{job="skiff-detailed",node="a",group="7"}'
        values: 1x39 1+1x20
      - series: 'skiff_host_groups{job="skiff-detailed",node="a",state="running"}'
        values: 100x60
    alert_rule_test:
      - { eval_time: 25m, alertname: SkiffFrequentElections, exp_alerts: [] }
      - eval_time: 59m
        alertname: SkiffFrequentElections
        exp_alerts:
          - exp_labels: { job: skiff, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#elections-are-frequent
              summary: The leader of skiff keeps changing
          - exp_labels: { job: skiff-detailed, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#elections-are-frequent
              summary: The leader of skiff-detailed keeps changing

  - name: groups lack a replica for longer than a restart
    interval: 1m
    input_series:
      - series: 'skiff_host_groups_underreplicated{job="skiff",node="a"}'
        values: 8 8 0 8x6
      - series: 'skiff_condition{node="a",group="7",code="replica-missing",impact="warning"}'
        values: 1 1 0 1x6
    alert_rule_test:
      - { eval_time: 7m, alertname: SkiffGroupsUnderreplicated, exp_alerts: [] }
      - { eval_time: 9m, alertname: SkiffLimitApproaching, exp_alerts: [] }
      - eval_time: 8m
        alertname: SkiffGroupsUnderreplicated
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: critical }
            exp_annotations:
              runbook: docs/diagnosis.md#a-group-lacks-a-replica
              summary: 8 groups of a lack a replica on some host

  - name: some replicas of a host are not ready
    interval: 1m
    input_series:
      - series: 'skiff_host_groups{job="skiff",node="a",state="running"}'
        values: 8x7
      - series: 'skiff_host_groups{job="skiff",node="a",state="ready"}'
        values: 0 8 6x5
    alert_rule_test:
      - { eval_time: 6m, alertname: SkiffGroupsUnready, exp_alerts: [] }
      - eval_time: 7m
        alertname: SkiffGroupsUnready
        exp_alerts:
          - exp_labels: { job: skiff, node: a, severity: warning }
            exp_annotations:
              runbook: docs/diagnosis.md#a-group-lacks-a-replica
              summary: 2 replicas on a are not ready
