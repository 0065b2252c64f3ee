# Alert rules for Prometheus; docs/operations/monitoring.md says what each means and what to do first.
# They expect one scrape job for each cluster, with a name that begins with "holdfast".
# `severity` is "page" (wake somebody) or "ticket" (look at it on a working day). `runbook` is a page of the manual in this repository.
groups:
  - name: holdfast-cluster
    rules:
      - alert: HoldfastNodeDown
        expr: up{job=~"holdfast.*"} == 0
        for: 2m
        labels:
          severity: page
        annotations:
          summary: Node {{ $labels.instance }} is unreachable
          description: >-
            Prometheus has failed to scrape {{ $labels.instance }} for two minutes. Its groups may lose their quorum if another node
            fails.
          runbook: docs/operations/recovery.md#a-node-is-lost

      # While a node is down, HoldfastNodeDown says enough.
      - alert: HoldfastPeerUnreachable
        expr: holdfast_peer_connected == 0 and on (job) min by (job) (up{job=~"holdfast.*"}) == 1
        for: 2m
        labels:
          severity: page
        annotations:
          summary: Node {{ $labels.instance }} cannot reach node {{ $labels.peer }}
          description: >-
            All scrape targets are up, but {{ $labels.instance }} has no connection to node {{ $labels.peer }}. Either the network between
            them has failed, or that node is down and is not a scrape target.
          runbook: docs/operations/clusters.md#when-a-leader-fails

      # A leader that lost its majority still calls itself the leader, so HoldfastGroupWithoutLeader doesn't see it.
      - alert: HoldfastMajorityLost
        expr: min by (job, instance) (holdfast_raft_quorum_connected) == 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: Node {{ $labels.instance }} cannot reach a quorum
          description: >-
            {{ $labels.instance }} is connected to too few voters of a group, whose writes and linearizable reads may fail.
          runbook: docs/operations/recovery.md#loss-of-a-quorum

      - alert: HoldfastGroupWithoutLeader
        expr: max by (job, group) (holdfast_raft_leads) == 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: Group {{ $labels.group }} of {{ $labels.job }} has no leader
          description: >-
            Group {{ $labels.group }} has no leader, so writes to its streams fail. /readyz/cluster on any node reports the cause.
          runbook: docs/operations/clusters.md#when-a-leader-fails

      - alert: HoldfastReplicasDiffer
        expr: holdfast_raft_digest_differs > 0
        labels:
          severity: page
        annotations:
          summary: Node {{ $labels.peer }} has diverged from the leader of group {{ $labels.group }}
          description: >-
            {{ $labels.instance }} and node {{ $labels.peer }} applied the same entries but have different states. Preserve the data
            directories of all nodes.
          runbook: docs/operations/recovery.md#divergence

      - alert: HoldfastReplicaBehind
        expr: >-
          (max by (job, group) (holdfast_raft_applied_entries offset 10m)
          - on (job, group) group_right () holdfast_raft_applied_entries) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: Node {{ $labels.instance }} is lagging in group {{ $labels.group }}
          description: >-
            {{ $labels.instance }} has not applied {{ $value }} entries that another node had applied ten minutes ago. Until it catches up,
            another node failure may make the group unavailable.
          runbook: docs/operations/monitoring.md#a-replica-lags-behind

      - alert: HoldfastLeadershipUnstable
        expr: max by (job, group) (changes(holdfast_raft_term[1h])) > 10
        labels:
          severity: ticket
        annotations:
          summary: Group {{ $labels.group }} of {{ $labels.job }} has frequent leader elections
          description: >-
            The term of group {{ $labels.group }} changed {{ $value }} times in the last hour, and each election delays writes. Check for a
            slow disk, a slow network or CPU starvation.
          runbook: docs/operations/clusters.md#when-a-leader-fails

      - alert: HoldfastTwoNodes
        expr: max by (job) (count by (job, instance) (holdfast_peer_connected)) == 1
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: Cluster {{ $labels.job }} has only two nodes
          description: The cluster loses its quorum if either node fails. Add a third node.
          runbook: docs/operations/clusters.md#add-a-node

      - alert: HoldfastPlacementUnsatisfied
        expr: max by (job) (holdfast_placement_unsatisfied) > 0
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: Cluster {{ $labels.job }} cannot place its replicas as configured
          description: It has too few nodes or zones. `holdfast cluster status` says what is missing.
          runbook: docs/operations/monitoring.md#replicas-cannot-be-placed

      - alert: HoldfastMoveStalled
        expr: changes(holdfast_placement_received_bytes[15m]) == 0 and holdfast_placement_received_bytes
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: The move of group {{ $labels.group }} to node {{ $labels.instance }} makes no progress
          description: The move is not finished, and no data has arrived for 15 minutes.
          runbook: docs/operations/monitoring.md#replicas-cannot-be-placed

      - alert: HoldfastVersionsDiffer
        expr: count by (job) (count by (job, version) (holdfast_build_info)) > 1
        for: 6h
        labels:
          severity: ticket
        annotations:
          summary: The upgrade of {{ $labels.job }} is incomplete
          description: >-
            The nodes have been running {{ $value }} different versions for six hours. New log formats are enabled only when all nodes are
            upgraded.
          runbook: docs/operations/upgrading.md#rolling-restart

      - alert: HoldfastNotScraped
        expr: absent(up{job=~"holdfast.*"})
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: Prometheus is not scraping any Holdfast node
          description: No scrape job has a name that begins with "holdfast", so no other alert can fire.
          runbook: docs/operations/monitoring.md#scrape

  - name: holdfast-node
    rules:
      # Clocks that are set move the start time by a little.
      - alert: HoldfastNodeRestarted
        expr: >-
          max_over_time(process_start_time_seconds{job=~"holdfast.*"}[15m])
          - min_over_time(process_start_time_seconds{job=~"holdfast.*"}[15m]) > 2
        labels:
          severity: ticket
        annotations:
          summary: Node {{ $labels.instance }} has restarted
          description: >-
            The previous process started {{ $value | humanizeDuration }} before the current one. If the restart was not planned, check the
            end of its log.
          runbook: docs/operations/deploy.md#starting-and-stopping

      - alert: HoldfastClockWrong
        expr: abs(holdfast_clock_offset_seconds) > 5
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: The clock of node {{ $labels.instance }} is wrong
          description: >-
            It differs from the cluster's time by {{ $value | humanizeDuration }}. Correct it: if a majority of the clocks is ahead, streams
            expire early.
          runbook: docs/operations/clusters.md#clocks

      - alert: HoldfastFileDescriptors
        expr: process_open_fds{job=~"holdfast.*"} / process_max_fds > 0.8
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: Node {{ $labels.instance }} is running out of file descriptors
          description: >-
            {{ $value | humanizePercentage }} of its file descriptors are in use. At the limit, the node cannot accept connections.
          runbook: docs/operations/deploy.md#connections

      # Relative to the lifetime: tools renew a certificate when a third is left.
      - alert: HoldfastCertificateExpiring
        expr: >-
          holdfast_certificate_expiry_seconds - time() <
          clamp_max((holdfast_certificate_expiry_seconds - holdfast_certificate_valid_from_seconds) / 6, 30 * 86400)
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: The certificate of node {{ $labels.instance }} was not renewed
          description: It expires in {{ $value | humanizeDuration }}.
          runbook: docs/operations/monitoring.md#a-certificate-expires

      - alert: HoldfastCertificateLastDay
        expr: >-
          holdfast_certificate_expiry_seconds - time() <
          clamp_max((holdfast_certificate_expiry_seconds - holdfast_certificate_valid_from_seconds) / 12, 86400)
        for: 5m
        labels:
          severity: page
        annotations:
          summary: The certificate of node {{ $labels.instance }} expires within a day
          description: It expires in {{ $value | humanizeDuration }}. After that, clients and peers reject connections to this node.
          runbook: docs/operations/monitoring.md#a-certificate-expires

      - alert: HoldfastConnectionLimit
        expr: increase(holdfast_connections_rejected_total{reason="limit"}[10m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: Node {{ $labels.instance }} is rejecting connections
          description: It has reached http.max_connections.
          runbook: docs/operations/deploy.md#connections

      - alert: HoldfastLogLinesDropped
        expr: increase(holdfast_log_lines_dropped_total[15m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: Node {{ $labels.instance }} is dropping log lines
          description: >-
            About {{ $value | humanize }} lines were dropped in 15 minutes, because the consumer of the node's standard error is too slow.
          runbook: docs/operations/monitoring.md#log

  - name: holdfast-disk
    rules:
      - alert: HoldfastAppendsRefused
        expr: holdfast_disk_refuses_appends == 1
        for: 30s
        labels:
          severity: page
        annotations:
          summary: Node {{ $labels.instance }} is rejecting appends because its disk is full
          description: Node {{ $labels.instance }} transfers leadership. Groups without a quorum of voters with free space reject appends with 507.
          runbook: docs/operations/deploy.md#disks

      - alert: HoldfastDiskNearlyFull
        expr: holdfast_disk_free_bytes / holdfast_disk_size_bytes < 0.15
        for: 5m
        labels:
          severity: page
        annotations:
          summary: The disk of node {{ $labels.instance }} is nearly full
          description: >-
            {{ $value | humanizePercentage }} of the disk is free. The replicas of a group grow at the same rate, and it rejects appends
            when their disks are full.
          runbook: docs/operations/deploy.md#disks

      - alert: HoldfastDiskFilling
        expr: holdfast_disk_free_bytes / holdfast_disk_size_bytes < 0.3
        for: 30m
        labels:
          severity: ticket
        annotations:
          summary: The disk of node {{ $labels.instance }} is filling up
          description: >-
            {{ $value | humanizePercentage }} of the disk is free. Delete or trim streams, tier cold data to an object store, or enlarge the
            disk.
          runbook: docs/operations/deploy.md#disks

      # The node exits soon after, so that a later scrape may find nothing.
      - alert: HoldfastJournalPoisoned
        expr: max_over_time(holdfast_journal_poisoned[10m]) > 0
        labels:
          severity: page
        annotations:
          summary: The disk of node {{ $labels.instance }} failed
          description: A journal write or sync failed, and the node exits. Check the disk before you restart the node.
          runbook: docs/operations/recovery.md#a-node-is-lost

      - alert: HoldfastCorruptionUnrepaired
        expr: holdfast_journal_corrupt_records > 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: Node {{ $labels.instance }} has corrupt records that it cannot repair
          description: No reachable replica has provided an intact copy of {{ $value }} records for five minutes.
          runbook: docs/operations/recovery.md#corruption

      - alert: HoldfastCorruptionFound
        expr: increase(holdfast_journal_corruptions_total[1h]) > 0
        labels:
          severity: ticket
        annotations:
          summary: Node {{ $labels.instance }} has found corrupt records
          description: The node repairs them from other replicas, but the disk of {{ $labels.instance }} may be failing.
          runbook: docs/operations/recovery.md#corruption

      - alert: HoldfastDiskStalled
        expr: holdfast_journal_oldest_wait_seconds > 10
        for: 1m
        labels:
          severity: page
        annotations:
          summary: The disk of node {{ $labels.instance }} is stalled
          description: >-
            A write has been pending for {{ $value | humanizeDuration }}. The node transfers leadership if other nodes are available.
          runbook: docs/operations/clusters.md#when-a-leader-fails

      - alert: HoldfastSlowSyncs
        expr: histogram_quantile(0.99, rate(holdfast_journal_sync_seconds_bucket[10m])) > 1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: The disk of node {{ $labels.instance }} is slow
          description: The 99th percentile of sync latency exceeds one second, which delays appends.
          runbook: docs/operations/monitoring.md#a-node-is-overloaded

  - name: holdfast-requests
    rules:
      # Excludes rejections that the client causes.
      - alert: HoldfastManyErrors
        expr: >-
          sum by (job, instance) (rate(holdfast_http_rejections_total{reason!~"body_.*|json_.*|stream_full|rate_limited|quota_exceeded|not_implemented"}[5m]))
          / sum by (job, instance) (rate(holdfast_http_requests_total[5m])) > 0.05
        for: 5m
        labels:
          severity: page
        annotations:
          summary: Node {{ $labels.instance }} has a high error rate
          description: >-
            {{ $value | humanizePercentage }} of requests fail with a server-side error. See holdfast_http_rejections_total for the error
            codes.
          runbook: docs/reference/errors.md

      # A series that wasn't there before has no increase yet.
      - alert: HoldfastServerFault
        expr: >-
          increase(holdfast_http_rejections_total{reason=~"internal|read_failed"}[15m]) > 0
          or (holdfast_http_rejections_total{reason=~"internal|read_failed"} unless holdfast_http_rejections_total offset 15m)
        labels:
          severity: ticket
        annotations:
          summary: Node {{ $labels.instance }} is returning 500 {{ $labels.reason }}
          description: >-
            "read_failed" indicates corrupt data on this node or in the object store, and "internal" indicates a bug. See the node's log for
            details.
          runbook: docs/reference/errors.md

      - alert: HoldfastOverloaded
        expr: sum by (job, instance) (rate(holdfast_http_rejections_total{reason="backpressure"}[5m])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: Node {{ $labels.instance }} is overloaded
          description: It has rejected {{ $value | humanize }} requests per second with 503 backpressure for ten minutes.
          runbook: docs/operations/monitoring.md#a-node-is-overloaded

      - alert: HoldfastSlowReads
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(holdfast_http_first_byte_seconds_bucket{errand="read"}[5m]))) > 1
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: Reads from node {{ $labels.instance }} are slow
          description: The 99th percentile of the time to first byte exceeds one second.
          runbook: docs/operations/monitoring.md#a-node-is-overloaded

  - name: holdfast-cold-store
    rules:
      - alert: HoldfastObjectsDamaged
        expr: increase(holdfast_cold_missing_total[1h]) + increase(holdfast_cold_damaged_total[1h]) > 0
        labels:
          severity: page
        annotations:
          summary: Objects of {{ $labels.job }} are missing or corrupt
          description: >-
            {{ $value | humanize }} reads by {{ $labels.instance }} in the last hour found objects that another program deleted or modified
            in the S3 bucket. Stop that program first.
          runbook: docs/operations/cold.md#errors

      - alert: HoldfastColdStoreFails
        expr: rate(holdfast_cold_failures_total[5m]) > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: Object store requests from node {{ $labels.instance }} are failing
          description: >-
            Requests have failed at a rate of {{ $value | humanize }} per second for 15 minutes. Cold data cannot be read, and new data
            accumulates in the journal.
          runbook: docs/operations/cold.md#what-can-go-wrong

      # Aggregated by cluster and over time, so that a change of leader does not reset `for`.
      - alert: HoldfastAuditFailed
        expr: max by (job) (max_over_time(holdfast_cold_audit_failed[2m])) > 0
        for: 15m
        labels:
          severity: page
        annotations:
          summary: The object store of {{ $labels.job }} has failed its audit
          description: Objects are missing, or the backup cannot be read or written. A restore may fail or lose data.
          runbook: docs/operations/cold.md#audit

      # Only leaders know how far their groups are backed up, and a new one doesn't while the cold store fails.
      - alert: HoldfastBackupBehind
        expr: >-
          max by (job, group) (holdfast_raft_applied_entries offset 10m)
          - max by (job, group) (max_over_time(holdfast_cold_recorded_entries[1d])) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: The backup of group {{ $labels.group }} of {{ $labels.job }} is lagging
          description: >-
            {{ $value }} entries have not been backed up for more than ten minutes. They would be lost if the disks of all nodes were lost.
          runbook: docs/operations/cold.md#what-can-go-wrong

  - name: holdfast-duties
    rules:
      # Aggregated by cluster and over time, so that a change of leader, which starts a new period, does not reset `for`.
      - alert: HoldfastDutyOverdue
        expr: max by (job, duty) (max_over_time(holdfast_duty_overdue[5m])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: The {{ $labels.duty }} of {{ $labels.job }} is overdue
          description: This background work makes no progress, or has found damage. `holdfast cluster status` names the cause.
          runbook: docs/operations/monitoring.md#a-duty-is-overdue

  - name: holdfast-subscriptions
    rules:
      # Aggregated by cluster, so that a change of leader does not reset `for`.
      - alert: HoldfastSubscriptionsFailing
        expr: sum by (job) (holdfast_subscriptions_failing) > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: Subscriptions of {{ $labels.job }} cannot deliver their wakes
          description: >-
            Wakes have failed for 15 minutes, at present those of {{ $value }} subscriptions. Their data stays pending.
          runbook: docs/operations/monitoring.md#a-subscription-is-stuck

      - alert: HoldfastSubscriptionBacklogOld
        expr: max by (job) (holdfast_subscription_backlog_age_seconds) > 1800
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: A subscription of {{ $labels.job }} does not work off its backlog
          description: Data has waited up to {{ $value | humanizeDuration }} for an acknowledgement. Its workers may be stopped or stuck, or its stream parked.
          runbook: docs/operations/monitoring.md#a-subscription-is-stuck

      - alert: HoldfastWakesDelayed
        expr: max by (job) (holdfast_subscription_outbox_age_seconds) > 60
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: Appends in {{ $labels.job }} do not reach their subscriptions
          description: A stream change has waited {{ $value | humanizeDuration }} to be reported to the group of its subscription.
          runbook: docs/operations/monitoring.md#a-subscription-is-stuck
