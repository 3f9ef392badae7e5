# Prometheus alert rules for Skiff. Scrape each cluster as one job whose name starts with `skiff`.
# docs/diagnosis.md explains each alert and its remedy. The annotation `runbook` names the entry.
#
# Unknown values and leader-only values on other nodes are NaN, which no comparison below matches.
groups:
  - name: skiff-availability
    rules:
      - alert: SkiffNodeDown
        expr: up{job=~"skiff.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#a-node-is-down
          summary: "{{ $labels.instance }} does not answer scrapes"
      - alert: SkiffTargetsAbsent
        # Without targets, no other rule can fire. The first part names a job that had targets in the
        # last day. The second part covers a Prometheus without any job for Skiff.
        expr: >-
          (
            group by (job) (present_over_time(up{job=~"skiff.*"}[1d]))
            unless group by (job) (up{job=~"skiff.*"})
          )
          or on () absent(up{job=~"skiff.*"})
        for: 5m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#prometheus-has-no-targets
          summary: 'Prometheus has no targets for {{ or $labels.job "any Skiff job" }}'
      - alert: SkiffSeveralLeaders
        # The scrapes around a failover can show two leaders. Each group of a host has its own.
        expr: sum by (job, group) (skiff_state{state="leader"}) > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#two-instances
          summary: "{{ $value }} nodes of {{ $labels.job }} lead at once"
      - alert: SkiffSeveralInstances
        expr: count by (job) (group by (job, cluster_instance) (skiff_instance_info == 1)) > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#two-instances
          summary: "The nodes of {{ $labels.job }} belong to {{ $value }} instances with separate data"
      - alert: SkiffNoLeader
        # The last operand covers a job whose targets are all down, or export none of these series.
        expr: >-
          max by (job) (
            skiff_state{state="leader"} or skiff_host_groups{state="leading"} or 0 * up{job=~"skiff.*"}
          ) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#the-cluster-has-no-leader
          summary: "No node of {{ $labels.job }} reports that it is the leader"
      - alert: SkiffRequestsRefused
        expr: skiff_condition{impact!="warning"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#conditions
          summary: "{{ $labels.node }} refuses requests: {{ $labels.code }}"
      - alert: SkiffDataUnsaved
        expr: skiff_condition{code="data-unsaved"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#data-is-corrupt-or-missing
          summary: "{{ $labels.node }} has corrupt data and could lose writes if it restarts"
      - alert: SkiffLeaderTaskStuck
        expr: skiff_condition{code="leader-task-stuck"} == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#a-leader-task-is-stuck
          summary: "A leader task on {{ $labels.node }} does not end, and cannot run there again"
      - alert: SkiffLimitApproaching
        # The excluded codes have rules of their own.
        expr: >-
          skiff_condition{
            impact="warning",
            code!~"data-unsaved|leader-task-stuck|replica-missing",
            code!~"replica-diverged|migration-failed|state-machine-stuck",
            code!~"certificate-expiring|ca-expiring|tls-reload-failed"
          } == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#conditions
          summary: "{{ $labels.node }} may soon refuse requests: {{ $labels.code }}"
      - alert: SkiffNoFaultTolerance
        # One or two voters never tolerate a failure.
        expr: max by (job) (skiff_tolerated_failures == 0 and skiff_voters >= 3)
        for: 5m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#the-cluster-tolerates-no-failure
          summary: "One more failure stops {{ $labels.job }}"
      - alert: SkiffPeerDisconnected
        expr: skiff_peer_connected == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#members-are-disconnected
          summary: "{{ $labels.node }} has no connection to {{ $labels.peer }}"
      - alert: SkiffFrequentElections
        # A rolling restart of three nodes causes up to three changes. A host sums the changes of its
        # groups, so the first operand takes their average.
        expr: >-
          max by (job) (
            increase(skiff_leader_changes_total[15m])
              / ignoring (state) max_over_time(skiff_host_groups{state="running"}[15m])
            or increase(skiff_leader_changes_total[15m])
          ) > 6
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#elections-are-frequent
          summary: "The leader of {{ $labels.job }} keeps changing"
      - alert: SkiffReplicationLag
        expr: skiff_peer_trails_by_seconds > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#a-member-lags
          summary: "{{ $labels.peer }} is more than 30 s behind the leader"
      - alert: SkiffStateMachineStuck
        expr: skiff_apply_lag_entries > 0 and changes(skiff_applied_index[2m]) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#the-state-machine-is-stuck
          summary: "{{ $labels.node }} does not apply committed entries"

  - name: skiff-hosts
    rules:
      - alert: SkiffGroupsUnderreplicated
        expr: skiff_host_groups_underreplicated > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#a-group-lacks-a-replica
          summary: "{{ $value }} groups of {{ $labels.node }} lack a replica on some host"
      - alert: SkiffGroupsUnready
        # By default, a host exports neither the conditions nor the leaders of single groups.
        expr: skiff_host_groups{state="running"} - ignoring (state) skiff_host_groups{state="ready"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#a-group-lacks-a-replica
          summary: "{{ $value }} replicas on {{ $labels.node }} are not ready"

  - name: skiff-storage
    rules:
      - alert: SkiffDiverged
        expr: skiff_replicas_differ_total > 0
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#members-have-diverged
          summary: "{{ $labels.node }} found that the members' states differ"
      - alert: SkiffMigrationFailed
        expr: skiff_condition{code="migration-failed"} == 1
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#a-migration-has-failed
          summary: "A migration has failed on {{ $labels.node }}, which keeps its old schema"
      - alert: SkiffDiskLow
        expr: skiff_disk_free_bytes / skiff_disk_total_bytes < 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#a-disk-is-full
          summary: "The volume of {{ $labels.node }} has less than 25% free"
      - alert: SkiffDiskAlmostFull
        # Writes are refused at 5% or less, except on a volume of a few hundred MiB.
        expr: skiff_disk_free_bytes / skiff_disk_total_bytes < 0.10
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#a-disk-is-full
          summary: "The volume of {{ $labels.node }} has less than 10% free"
      - alert: SkiffSlowDisk
        # A tenth of the default minimum election timeout.
        expr: histogram_quantile(0.99, rate(skiff_write_seconds_bucket[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#a-disk-is-slow
          summary: "More than 1% of the log writes of {{ $labels.node }} take over 100 ms"
      - alert: SkiffStorageErrors
        expr: increase(skiff_storage_trouble_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#data-is-corrupt-or-missing
          summary: "{{ $labels.node }} had slow, refused or failed disk operations"

  - name: skiff-tls
    rules:
      - alert: SkiffCertificateExpiring
        expr: >-
          skiff_tls_certificate_not_after_seconds - time()
          < (skiff_tls_certificate_not_after_seconds - skiff_tls_certificate_not_before_seconds) / 5
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#a-certificate-expires
          summary: "The certificate of {{ $labels.node }} is in the last fifth of its lifetime"
      - alert: SkiffCaExpiring
        expr: >-
          skiff_tls_ca_not_after_seconds - time()
          < (skiff_tls_ca_not_after_seconds - skiff_tls_ca_not_before_seconds) / 5
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#a-certificate-expires
          summary: "A CA that {{ $labels.node }} trusts is in the last fifth of its lifetime"
      - alert: SkiffCertificateExpiryImminent
        # A week before the expiry, or in the last tenth of a short lifetime.
        expr: >-
          skiff_tls_certificate_not_after_seconds - time() < clamp_max(
          (skiff_tls_certificate_not_after_seconds - skiff_tls_certificate_not_before_seconds) / 10,
          7 * 86400)
          or skiff_tls_ca_not_after_seconds - time() < clamp_max(
          (skiff_tls_ca_not_after_seconds - skiff_tls_ca_not_before_seconds) / 10, 7 * 86400)
        labels:
          severity: critical
        annotations:
          runbook: docs/diagnosis.md#a-certificate-expires
          summary: "The certificate or a CA of {{ $labels.node }} is about to expire or has expired"
      - alert: SkiffTlsReloadFailed
        expr: skiff_tls_reload_failed == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#tls-files-are-rejected
          summary: "{{ $labels.node }} rejected its new TLS files"
      - alert: SkiffPlaintextAccepted
        # Only on nodes that have a certificate, so that it marks an unfinished migration.
        expr: skiff_tls_required == 0 and skiff_tls_certificate_not_after_seconds > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#access-is-too-open
          summary: "{{ $labels.node }} has a certificate but still accepts plaintext connections"
  - name: skiff-backups
    rules:
      - alert: SkiffBackupTooOld
        # For daily backups. The series is 0 while there is no backup, and needs `backup-dir`.
        expr: time() - max by (job) (skiff_backup_timestamp_seconds) > 26 * 3600
        for: 30m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#backups-are-too-old
          summary: "{{ $labels.job }} has no backup from the last 26 hours"

      - alert: SkiffBackupMetricAbsent
        # For a job that had the metric in the last 14 days. Other jobs may use the CronJob instead.
        expr: >-
          group by (job) (present_over_time(skiff_backup_timestamp_seconds[14d]))
          and group by (job) (up)
          unless group by (job) (skiff_backup_timestamp_seconds)
        for: 30m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#backups-are-too-old
          summary: "No node of {{ $labels.job }} reports the age of its backups any more"

      - alert: SkiffBackupJobTooOld
        # Needs kube-state-metrics. Until its first success, the CronJob's own age counts.
        expr: >-
          time() - max by (namespace, cronjob) (
            kube_cronjob_status_last_successful_time{cronjob=~"skiff-backup.*"}
            or kube_cronjob_created{cronjob=~"skiff-backup.*"}
          ) > 26 * 3600
        for: 30m
        labels:
          severity: warning
        annotations:
          runbook: docs/diagnosis.md#backups-are-too-old
          summary: "{{ $labels.namespace }}/{{ $labels.cronjob }} has not succeeded in the last 26 hours"
