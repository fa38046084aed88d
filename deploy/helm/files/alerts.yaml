# Prometheus alerting rules. Add this file to rule_files. docs/operate/alerts.md has a runbook for
# each alert.
#
# Alerts with severity "page" need immediate attention; those with severity "ticket" can wait for
# working hours. The thresholds assume the default server settings, and the queries assume one scrape
# job per cluster, named "starling" or "starling/NAME".
groups:
  - name: starling
    rules:
      # Requests
      - alert: StarlingRequestsFail
        # Every error counts unless it is the caller's fault. Callers' faults are left out of the total
        # too, so that a flood of them cannot hide an outage. Digest reads, watches and long polls are
        # left out because clients routinely cancel them.
        expr: |
          sum by (job) (rate(starling_requests_total{
            verb!~"digest|watch|wait_change|history",
            result!~"ok|INVALID_.+|UNKNOWN_.+|.+_EXISTS|BUCKET_QUOTA|RATE_QUOTA|UNAUTHENTICATED|FORBIDDEN|WRONG_CLUSTER",
            result!~"VALUE_TOO_LARGE|TOO_MANY_SIBLINGS|REQUEST_TOO_OLD|WATCH_TOO_OLD|WRITER_CLOSED",
            result!~"PRECONDITION_FAILED|STALE_TOKEN|TRANSACTION_CONFLICT|IDEMPOTENCY_MISMATCH|CANCELED"
          }[5m])) / sum by (job) (rate(starling_requests_total{
            verb!~"digest|watch|wait_change|history",
            result!~"INVALID_.+|UNKNOWN_.+|.+_EXISTS|BUCKET_QUOTA|RATE_QUOTA|UNAUTHENTICATED|FORBIDDEN|WRONG_CLUSTER",
            result!~"VALUE_TOO_LARGE|TOO_MANY_SIBLINGS|REQUEST_TOO_OLD|WATCH_TOO_OLD|WRITER_CLOSED",
            result!~"PRECONDITION_FAILED|STALE_TOKEN|TRANSACTION_CONFLICT|IDEMPOTENCY_MISMATCH|CANCELED"
          }[5m])) > 0.01
        for: 2m
        labels: {severity: page}
        annotations:
          summary: '{{ $value | humanizePercentage }} of requests are failing'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingrequestsfail
      - alert: StarlingRequestsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, le, verb) (rate(starling_request_duration_seconds_bucket{verb=~"get|put|delete"}[5m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The p99 latency of {{ $labels.verb }} requests is {{ $value | humanizeDuration }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingrequestsslow
      - alert: StarlingRequestsShed
        expr: rate(starling_requests_shed_total[5m]) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} is overloaded and is shedding requests'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingrequestsshed
      - alert: StarlingCallsRefused
        expr: rate(starling_requests_refused_total[5m]) > 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} is rejecting {{ $value | humanize }} unauthorized calls or failed logins per second'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingcallsrefused

      # Nodes
      - alert: StarlingClusterDown
        # Service discovery drops targets, whose series then end. The first part finds a job that had
        # targets in the last six hours. The second keeps firing for as long as there is no job at all.
        expr: |
          (
            group by (job) (last_over_time(up{job=~"starling(/.+)?"}[6h]))
              unless group by (job) (up{job=~"starling(/.+)?"} == 1)
          ) or on () absent(up{job=~"starling(/.+)?"})
        for: 3m
        labels: {severity: page}
        annotations:
          summary: 'Prometheus reaches no node of {{ or $labels.job "any Starling cluster" }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingclusterdown
      - alert: StarlingNodesDown
        # Service discovery can drop a node that is down, so the nodes' own view counts too.
        expr: |
          count by (job) (up{job=~"starling(/.+)?"} == 0) > 1
            or min by (job) (sum by (job, instance) (starling_peers{state=~"dead|left"})) > 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $value }} nodes are down or unreachable'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingnodesdown
      - alert: StarlingNodeDown
        expr: up{job=~"starling(/.+)?"} == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} is down or unreachable'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingnodedown
      - alert: StarlingMemberDead
        expr: max by (job) (starling_peers{state=~"dead|left"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'A cluster member is dead or has stopped, according to its peers'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingmemberdead
      - alert: StarlingNotReady
        expr: starling_ready == 0 unless starling_spare == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} is running but is not ready to serve requests'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingnotready
      - alert: StarlingClocksDiffer
        expr: sum by (job) (rate(starling_clock_refusals_total[5m])) > 0 or max by (job) (starling_clock_ahead_seconds) > 0.25
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Clock skew detected on a node or client'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingclocksdiffer
      - alert: StarlingPeersRejected
        expr: sum by (job) (rate(starling_peer_hellos_refused_total[5m])) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Nodes keep rejecting connections from other nodes; the cluster may be split'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingpeersrejected
      - alert: StarlingVersionsDiffer
        expr: count by (job) (count by (job, version) (starling_build_info)) > 1
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: 'The cluster has been running {{ $value }} different versions for over a day'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingversionsdiffer

      # Disks
      - alert: StarlingDiskFull
        expr: starling_disk_full == 1
        labels: {severity: page}
        annotations:
          summary: 'Node {{ $labels.instance }} is rejecting writes because its disk is full'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingdiskfull
      - alert: StarlingDiskFullSoon
        # Free space reaches the reserve within an hour, or within a day if growth has lasted for two
        # hours or has stopped and resumed. A finished import meets neither condition.
        expr: |
          (
            predict_linear(starling_disk_free_bytes[30m], 3600) < starling_disk_reserve_bytes
              or predict_linear(starling_disk_free_bytes[6h], 86400) < starling_disk_reserve_bytes and (
                count_over_time((predict_linear(starling_disk_free_bytes[1h], 86400) < starling_disk_reserve_bytes)[2h:10m]) >= 12
                  or changes((predict_linear(starling_disk_free_bytes[1h], 86400) < bool starling_disk_reserve_bytes)[12h:10m]) >= 3
              )
          ) and starling_disk_free_bytes > starling_disk_reserve_bytes
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The disk of node {{ $labels.instance }} is projected to fill within a day'
          description: >-
            Buckets that grew the most in six hours:
            {{- range printf "topk(3, starling_bucket_bytes{job=%q,instance=%q} - min_over_time(starling_bucket_bytes[6h]) > 0)"
            $labels.job $labels.instance | query }} {{ .Labels.bucket }} ({{ .Value | humanize1024 }}B){{ else }} none{{ end }}
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingdiskfullsoon
      - alert: StarlingStorageFailed
        # The node usually exits before it is scraped. Its peers report the failure, and so does the
        # node after a restart.
        expr: min by (job, member) (starling_storage_failure_age_seconds) < 600
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.member }} stopped after a disk error'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingstoragefailed
      - alert: StarlingDiskStalled
        expr: starling_disk_stall_seconds > 30
        labels: {severity: page}
        annotations:
          summary: 'The disk of node {{ $labels.instance }} is stalled, so writes are not completing in time'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingdiskstalled
      - alert: StarlingDiskSlow
        expr: rate(starling_storage_fsync_seconds_total[5m]) / rate(starling_storage_fsyncs_total[5m]) > 0.05
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Average fsync latency on node {{ $labels.instance }} is {{ $value | humanizeDuration }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingdiskslow
      - alert: StarlingCompactionLate
        expr: starling_storage_l0_files > 20
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Compaction on node {{ $labels.instance }} is not keeping up with writes'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingcompactionlate
      - alert: StarlingRecordsDamaged
        # increase() misses the records that a node finds between its start and its first scrape.
        expr: |
          increase(starling_scrub_damaged_total[1d]) > 0
            or starling_scrub_damaged_total > 0 and time() - process_start_time_seconds < 86400
        labels: {severity: ticket}
        annotations:
          summary: 'Corrupt records were found on node {{ $labels.instance }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingrecordsdamaged
      - alert: StarlingDamageStays
        expr: min_over_time(starling_scrub_waiting[1h]) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} corrupt items on node {{ $labels.instance }} could not be repaired'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingdamagestays

      # Replicas
      - alert: StarlingPartitionsUnavailable
        # The minimum ignores an isolated node, which sees all others as down. Sloppy quorums may still
        # succeed; StarlingRequestsFail pages if requests do not.
        expr: min by (job) (starling_partitions_unavailable) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} partitions have too few live owners for a strict quorum'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingpartitionsunavailable
      - alert: StarlingPartitionsUnderReplicated
        expr: max by (job) (starling_partitions_under_replicated) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} partitions are missing a replica'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingpartitionsunderreplicated
      - alert: StarlingHintsOld
        expr: max by (job, target) (starling_hint_oldest_seconds) > 3600
        labels: {severity: ticket}
        annotations:
          summary: 'Hints for node {{ $labels.target }} have been pending for {{ $value | humanizeDuration }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlinghintsold
      - alert: StarlingHintsMany
        expr: starling_hint_bytes > 3 * 2^30
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} holds {{ $value | humanize1024 }}B of hints for node {{ $labels.target }}, close to the limit'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlinghintsmany
      - alert: StarlingHintsStuck
        expr: rate(starling_hint_failures_total[10m]) > 0 or starling_hints_corrupt > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'Hinted handoff from node {{ $labels.instance }} is failing'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlinghintsstuck
      - alert: StarlingTransactionsStuck
        expr: starling_transaction_stuck_locks > 0 or starling_transaction_stuck_records > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} cannot finish overdue transactions'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingtransactionsstuck
      - alert: StarlingReplicasNotCompared
        expr: starling_watermark_oldest_seconds > 2 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'Replicas on node {{ $labels.instance }} were last confirmed to be in sync {{ $value | humanizeDuration }} ago'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingreplicasnotcompared
      - alert: StarlingMoveStands
        # A new owner can still be streaming after the rebalance has committed. The offset excludes
        # nodes with less than an hour of samples.
        expr: |
          (min_over_time(starling_ring_moving[1h]) == 1 or min_over_time(starling_transfer_ranges_missing[1h]) > 0)
            and starling_ring_moving offset 1h
            and on (job) sum by (job) (increase(starling_transfer_bytes_total[10m])) == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'A rebalance has been running for over an hour and is no longer streaming data'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingmovestands
      - alert: StarlingRebalanceBlocked
        # If self-healing is blocked for the same reason, its alert is enough.
        expr: |
          max by (job, reason) (starling_rebalance_blocked) == 1
            unless max by (job, reason) (starling_self_healing_blocked) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'A rebalance is blocked ({{ $labels.reason }})'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingrebalanceblocked
      - alert: StarlingSelfHealingBlocked
        # The window bridges the moments in which a flapping node changes the reason.
        expr: max by (job, reason) (max_over_time(starling_self_healing_blocked[3m])) == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Self-healing is blocked ({{ $labels.reason }})'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingselfhealingblocked
      - alert: StarlingSelfHealingActed
        # The action resolves StarlingMemberDead, but the cluster has lost a member or a spare.
        expr: max by (job, action) (starling_self_healing_actions{action=~"remove|replace"}) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Self-healing began to {{ $labels.action }} a dead member in the last 24 hours'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingselfhealingacted

      # Access. Nodes renew their own certificates 30 days before expiry. The metrics are 0 without TLS.
      - alert: StarlingCertificateExpiresSoon
        expr: |
          (starling_ca_expires_seconds != 0) < starling_certificate_expires_seconds < 3 * 86400
            or (starling_certificate_expires_seconds != 0) < 3 * 86400
        labels: {severity: page}
        annotations:
          summary: 'The certificate or CA of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingcertificateexpiressoon
      - alert: StarlingCertificateExpires
        expr: |
          (starling_ca_expires_seconds != 0) < starling_certificate_expires_seconds < 14 * 86400
            or (starling_certificate_expires_seconds != 0) < 14 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'The certificate or CA of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingcertificateexpires
      - alert: StarlingClientCredentialExpires
        expr: min by (job) (starling_client_credential_expires_seconds != 0)
        labels: {severity: ticket}
        annotations:
          summary: 'A client certificate, token or access key that is in use expires in {{ $value | humanizeDuration }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingclientcredentialexpires
      - alert: StarlingAuditDropped
        expr: increase(starling_audit_dropped_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} cannot write its audit log and is dropping events'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingauditdropped

      # Quotas
      - alert: StarlingBucketNearQuota
        expr: max by (job, bucket) (starling_bucket_quota_used_ratio) > 0.9
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Bucket {{ $labels.bucket }} uses {{ $value | humanizePercentage }} of its size quota'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingbucketnearquota
      - alert: StarlingUserAtQuota
        expr: max by (job, user, limit) (avg_over_time(starling_user_quota_used_ratio[5m])) > 0.9
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'User {{ $labels.user }} is held to the rate quota for {{ $labels.limit }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlinguseratquota

      # Datacenters
      - alert: StarlingReplicationLagHigh
        expr: max by (job, source, bucket) (starling_bucket_replication_lag_seconds > starling_bucket_replication_rpo_seconds)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Losing {{ $labels.source }} could lose {{ $value | humanizeDuration }} of writes to {{ $labels.bucket }}, which exceeds its RPO'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingreplicationlaghigh

      # Backups
      - alert: StarlingRPOMissed
        expr: min_over_time(starling_buckets_rpo_missed[1m]) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: '{{ $value }} buckets are not meeting their recovery point objective (RPO)'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingrpomissed
      - alert: StarlingArchiveLate
        expr: min_over_time(starling_archive_loss_seconds[1m]) > 30
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The archive is {{ $value | humanizeDuration }} behind the cluster'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingarchivelate
      - alert: StarlingArchiveUnrestorable
        expr: starling_archive_unrestorable > 0 or min_over_time(starling_archive_check_failed[1h]) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The latest writes cannot be restored from the archive, or node {{ $labels.instance }} cannot check it'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingarchiveunrestorable
      - alert: StarlingArchiveOutOfReach
        expr: increase(starling_archive_uploads_failed_total[5m]) > 0 and increase(starling_archive_uploads_total[5m]) == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} cannot upload to the archive'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingarchiveoutofreach
      - alert: StarlingSpoolFills
        expr: starling_archive_spool_bytes > 4 * 2^30
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} has {{ $value | humanize1024 }}B of changes waiting for upload to the archive'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingspoolfills
      - alert: StarlingBaseOld
        expr: starling_archive_base_age_seconds > 2 * 86400
        for: 1h # a node that takes over a partition reports a high age until its first full backup
        labels: {severity: ticket}
        annotations:
          summary: 'The latest full backup of a partition is {{ $value | humanizeDuration }} old, which slows restores'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingbaseold
      - alert: StarlingRTOMissed
        expr: starling_buckets_rto_missed > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'The estimated restore time of {{ $value }} buckets exceeds their recovery time objective (RTO)'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingrtomissed
      - alert: StarlingDrillFailed
        expr: starling_drill_failed == 1
        labels: {severity: ticket}
        annotations:
          summary: 'The last restore drill failed'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingdrillfailed
      - alert: StarlingDrillDue
        expr: starling_drill_age_seconds > 30 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'No restore drill has run for {{ $value | humanizeDuration }}'
          runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingdrilldue
