# Tests of alerts.yaml: `promtool test rules monitoring/alerts_test.yaml`. In each, something is wrong and something similar is in order.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  # One of two nodes stops after a minute.
  - interval: 1m
    input_series:
      - { series: 'up{job="holdfast",instance="a:4437"}', values: '1x10' }
      - { series: 'up{job="holdfast",instance="b:4437"}', values: '1 0x9' }
      - { series: 'up{job="other",instance="x"}', values: '0x10' }
    alert_rule_test:
      - { eval_time: 2m, alertname: HoldfastNodeDown, exp_alerts: [] }
      - eval_time: 4m
        alertname: HoldfastNodeDown
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "b:4437" }
            exp_annotations:
              summary: Node b:4437 is unreachable
              description: >-
                Prometheus has failed to scrape b:4437 for two minutes. Its groups may lose their quorum if another node fails.
              runbook: docs/operations/recovery.md#a-node-is-lost
  # A link fails between two nodes that both answer Prometheus.
  - interval: 1m
    input_series:
      - { series: 'up{job="holdfast",instance="a:4437"}', values: '1x10' }
      - { series: 'up{job="holdfast",instance="b:4437"}', values: '1x10' }
      - { series: 'holdfast_peer_connected{job="holdfast",instance="a:4437",peer="2"}', values: '0x10' }
      - { series: 'holdfast_peer_connected{job="holdfast",instance="a:4437",peer="3"}', values: '1x10' }
    alert_rule_test:
      - { eval_time: 1m, alertname: HoldfastPeerUnreachable, exp_alerts: [] }
      - eval_time: 3m
        alertname: HoldfastPeerUnreachable
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437", peer: "2" }
            exp_annotations:
              summary: Node a:4437 cannot reach node 2
              description: >-
                All scrape targets are up, but a:4437 has no connection to node 2. Either the network between them has failed, or that node
                is down and is not a scrape target.
              runbook: docs/operations/clusters.md#when-a-leader-fails
  # A peer is away because its node is down.
  - interval: 1m
    input_series:
      - { series: 'up{job="holdfast",instance="a:4437"}', values: '1x10' }
      - { series: 'up{job="holdfast",instance="b:4437"}', values: '0x10' }
      - { series: 'holdfast_peer_connected{job="holdfast",instance="a:4437",peer="2"}', values: '0x10' }
    alert_rule_test:
      - { eval_time: 9m, alertname: HoldfastPeerUnreachable, exp_alerts: [] }
  # One node reaches most peers but no quorum of a group; another reaches all quorums but few peers.
  - interval: 1m
    input_series:
      - { series: 'holdfast_peer_connected{job="holdfast",instance="a:4437",peer="2"}', values: '1x10' }
      - { series: 'holdfast_raft_quorum_connected{job="holdfast",instance="a:4437",group="0"}', values: '1x10' }
      - { series: 'holdfast_raft_quorum_connected{job="holdfast",instance="a:4437",group="1"}', values: '0x10' }
      - { series: 'holdfast_peer_connected{job="holdfast",instance="b:4437",peer="7"}', values: '0x10' }
      - { series: 'holdfast_raft_quorum_connected{job="holdfast",instance="b:4437",group="0"}', values: '1x10' }
    alert_rule_test:
      - { eval_time: 0m, alertname: HoldfastMajorityLost, exp_alerts: [] }
      - eval_time: 2m
        alertname: HoldfastMajorityLost
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Node a:4437 cannot reach a quorum
              description: a:4437 is connected to too few voters of a group, whose writes and linearizable reads may fail.
              runbook: docs/operations/recovery.md#loss-of-a-quorum
  # One cluster lacks a zone, another one nothing.
  - interval: 1m
    input_series:
      - { series: 'holdfast_placement_unsatisfied{job="holdfast",instance="a:4437"}', values: '1x90' }
      - { series: 'holdfast_placement_unsatisfied{job="holdfast-two",instance="c:4437"}', values: '0x90' }
    alert_rule_test:
      - { eval_time: 50m, alertname: HoldfastPlacementUnsatisfied, exp_alerts: [] }
      - eval_time: 70m
        alertname: HoldfastPlacementUnsatisfied
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast }
            exp_annotations:
              summary: Cluster holdfast cannot place its replicas as configured
              description: It has too few nodes or zones. `holdfast cluster status` says what is missing.
              runbook: docs/operations/monitoring.md#replicas-cannot-be-placed
  # One move stands still, one is slow, and one has finished.
  - interval: 1m
    input_series:
      - { series: 'holdfast_placement_received_bytes{job="holdfast",instance="a:4437",group="0"}', values: '500x30' }
      - { series: 'holdfast_placement_received_bytes{job="holdfast",instance="b:4437",group="1"}', values: '0+1x30' }
      - { series: 'holdfast_placement_received_bytes{job="holdfast",instance="c:4437",group="2"}', values: '_x3 500 stale' }
    alert_rule_test:
      - { eval_time: 10m, alertname: HoldfastMoveStalled, exp_alerts: [] }
      - eval_time: 18m
        alertname: HoldfastMoveStalled
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437", group: "0" }
            exp_annotations:
              summary: The move of group 0 to node a:4437 makes no progress
              description: The move is not finished, and no data has arrived for 15 minutes.
              runbook: docs/operations/monitoring.md#replicas-cannot-be-placed
  # Group 1 loses its leader, group 0 is led by another node.
  - interval: 1m
    input_series:
      - { series: 'holdfast_raft_leads{job="holdfast",instance="a:4437",group="0"}', values: '0x10' }
      - { series: 'holdfast_raft_leads{job="holdfast",instance="b:4437",group="0"}', values: '1x10' }
      - { series: 'holdfast_raft_leads{job="holdfast",instance="a:4437",group="1"}', values: '1 0x9' }
      - { series: 'holdfast_raft_leads{job="holdfast",instance="b:4437",group="1"}', values: '0x10' }
    alert_rule_test:
      - { eval_time: 1m, alertname: HoldfastGroupWithoutLeader, exp_alerts: [] }
      - eval_time: 3m
        alertname: HoldfastGroupWithoutLeader
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, group: "1" }
            exp_annotations:
              summary: Group 1 of holdfast has no leader
              description: Group 1 has no leader, so writes to its streams fail. /readyz/cluster on any node reports the cause.
              runbook: docs/operations/clusters.md#when-a-leader-fails
  # A leader finds a replica with another state.
  - interval: 1m
    input_series:
      - { series: 'holdfast_raft_digest_differs{job="holdfast",instance="a:4437",group="2",peer="3"}', values: '_ _ 1x8' }
    alert_rule_test:
      - { eval_time: 1m, alertname: HoldfastReplicasDiffer, exp_alerts: [] }
      - eval_time: 3m
        alertname: HoldfastReplicasDiffer
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437", group: "2", peer: "3" }
            exp_annotations:
              summary: Node 3 has diverged from the leader of group 2
              description: a:4437 and node 3 applied the same entries but have different states. Preserve the data directories of all nodes.
              runbook: docs/operations/recovery.md#divergence
  # One replica stops applying, the other is a minute behind.
  - interval: 1m
    input_series:
      - { series: 'holdfast_raft_applied_entries{job="holdfast",instance="a:4437",group="0"}', values: '100+10x40' }
      - { series: 'holdfast_raft_applied_entries{job="holdfast",instance="b:4437",group="0"}', values: '90+10x40' }
      - { series: 'holdfast_raft_applied_entries{job="holdfast",instance="c:4437",group="0"}', values: '100x40' }
    alert_rule_test:
      - { eval_time: 12m, alertname: HoldfastReplicaBehind, exp_alerts: [] }
      - eval_time: 20m
        alertname: HoldfastReplicaBehind
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "c:4437", group: "0" }
            exp_annotations:
              summary: Node c:4437 is lagging in group 0
              description: >-
                c:4437 has not applied 100 entries that another node had applied ten minutes ago. Until it catches up, another node failure
                may make the group unavailable.
              runbook: docs/operations/monitoring.md#a-replica-lags-behind
  # Group 0 elects every five minutes, group 1 twice.
  - interval: 1m
    input_series:
      - { series: 'holdfast_raft_term{job="holdfast",instance="a:4437",group="0"}', values: '1x4 2x4 3x4 4x4 5x4 6x4 7x4 8x4 9x4 10x4 11x4 12x4 13x4' }
      - { series: 'holdfast_raft_term{job="holdfast",instance="a:4437",group="1"}', values: '1x20 2x20 3x20' }
    alert_rule_test:
      - { eval_time: 30m, alertname: HoldfastLeadershipUnstable, exp_alerts: [] }
      - eval_time: 60m
        alertname: HoldfastLeadershipUnstable
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, group: "0" }
            exp_annotations:
              summary: Group 0 of holdfast has frequent leader elections
              description: >-
                The term of group 0 changed 12 times in the last hour, and each election delays writes. Check for a slow disk, a slow
                network or CPU starvation.
              runbook: docs/operations/clusters.md#when-a-leader-fails
  # A cluster of two nodes beside one of three and a single node.
  - interval: 1m
    input_series:
      - { series: 'holdfast_peer_connected{job="holdfast",instance="a:4437",peer="2"}', values: '1x90' }
      - { series: 'holdfast_peer_connected{job="holdfast",instance="b:4437",peer="1"}', values: '1x90' }
      - { series: 'holdfast_peer_connected{job="holdfast-three",instance="c:4437",peer="2"}', values: '1x90' }
      - { series: 'holdfast_peer_connected{job="holdfast-three",instance="c:4437",peer="3"}', values: '1x90' }
      - { series: 'up{job="holdfast-one",instance="d:4437"}', values: '1x90' }
    alert_rule_test:
      - { eval_time: 50m, alertname: HoldfastTwoNodes, exp_alerts: [] }
      - eval_time: 70m
        alertname: HoldfastTwoNodes
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast }
            exp_annotations:
              summary: Cluster holdfast has only two nodes
              description: The cluster loses its quorum if either node fails. Add a third node.
              runbook: docs/operations/clusters.md#add-a-node
  # One of two nodes is upgraded, and all of another cluster.
  - interval: 1m
    input_series:
      - { series: 'holdfast_build_info{job="holdfast",instance="a:4437",version="0.1.0"}', values: '1x400' }
      - { series: 'holdfast_build_info{job="holdfast",instance="b:4437",version="0.2.0"}', values: '1x400' }
      - { series: 'holdfast_build_info{job="holdfast-two",instance="c:4437",version="0.2.0"}', values: '1x400' }
    alert_rule_test:
      - { eval_time: 5h, alertname: HoldfastVersionsDiffer, exp_alerts: [] }
      - eval_time: 6h10m
        alertname: HoldfastVersionsDiffer
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast }
            exp_annotations:
              summary: The upgrade of holdfast is incomplete
              description: >-
                The nodes have been running 2 different versions for six hours. New log formats are enabled only when all nodes are
                upgraded.
              runbook: docs/operations/upgrading.md#rolling-restart
  # Only another program is scraped.
  - interval: 1m
    input_series:
      - { series: 'up{job="other",instance="x"}', values: '1x20' }
    alert_rule_test:
      - { eval_time: 5m, alertname: HoldfastNotScraped, exp_alerts: [] }
      - eval_time: 15m
        alertname: HoldfastNotScraped
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: Prometheus is not scraping any Holdfast node
              description: No scrape job has a name that begins with "holdfast", so no other alert can fire.
              runbook: docs/operations/monitoring.md#scrape
  # A node is scraped, though it is down.
  - interval: 1m
    input_series:
      - { series: 'up{job="holdfast",instance="a:4437"}', values: '0x20' }
    alert_rule_test:
      - { eval_time: 15m, alertname: HoldfastNotScraped, exp_alerts: [] }
  # One process is replaced, the clock of another node is set by a second.
  - interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="holdfast",instance="a:4437"}', values: '1000x5 4600x30' }
      - { series: 'process_start_time_seconds{job="holdfast",instance="b:4437"}', values: '1000x5 1001x30' }
    alert_rule_test:
      - { eval_time: 4m, alertname: HoldfastNodeRestarted, exp_alerts: [] }
      - eval_time: 10m
        alertname: HoldfastNodeRestarted
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Node a:4437 has restarted
              description: >-
                The previous process started 1h 0m 0s before the current one. If the restart was not planned, check the end of its log.
              runbook: docs/operations/deploy.md#starting-and-stopping
  # One clock is ahead and one behind until they are corrected; a third is within the tolerance.
  - interval: 1m
    input_series:
      - { series: 'holdfast_clock_offset_seconds{job="holdfast",instance="a:4437"}', values: '0x4 32400x4 0x5' }
      - { series: 'holdfast_clock_offset_seconds{job="holdfast",instance="b:4437"}', values: '0x4 -6x4 0x5' }
      - { series: 'holdfast_clock_offset_seconds{job="holdfast",instance="c:4437"}', values: '4x15' }
    alert_rule_test:
      - { eval_time: 4m, alertname: HoldfastClockWrong, exp_alerts: [] }
      - eval_time: 8m
        alertname: HoldfastClockWrong
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: The clock of node a:4437 is wrong
              description: >-
                It differs from the cluster's time by 9h 0m 0s. Correct it: if a majority of the clocks is ahead, streams expire early.
              runbook: docs/operations/clusters.md#clocks
          - exp_labels: { severity: ticket, job: holdfast, instance: "b:4437" }
            exp_annotations:
              summary: The clock of node b:4437 is wrong
              description: >-
                It differs from the cluster's time by 6s. Correct it: if a majority of the clocks is ahead, streams expire early.
              runbook: docs/operations/clusters.md#clocks
      - { eval_time: 12m, alertname: HoldfastClockWrong, exp_alerts: [] }
  # One node uses 90 % of its descriptors, another half.
  - interval: 1m
    input_series:
      - { series: 'process_open_fds{job="holdfast",instance="a:4437"}', values: '900x20' }
      - { series: 'process_max_fds{job="holdfast",instance="a:4437"}', values: '1000x20' }
      - { series: 'process_open_fds{job="holdfast",instance="b:4437"}', values: '500x20' }
      - { series: 'process_max_fds{job="holdfast",instance="b:4437"}', values: '1000x20' }
    alert_rule_test:
      - { eval_time: 5m, alertname: HoldfastFileDescriptors, exp_alerts: [] }
      - eval_time: 12m
        alertname: HoldfastFileDescriptors
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Node a:4437 is running out of file descriptors
              description: 90% of its file descriptors are in use. At the limit, the node cannot accept connections.
              runbook: docs/operations/deploy.md#connections
  # One certificate has six days left, another sixty.
  - interval: 1m
    input_series:
      - { series: 'holdfast_certificate_expiry_seconds{job="holdfast",instance="a:4437"}', values: '518400x100' }
      - { series: 'holdfast_certificate_expiry_seconds{job="holdfast",instance="b:4437"}', values: '5184000x100' }
      - { series: 'holdfast_certificate_valid_from_seconds{job="holdfast",instance="a:4437"}', values: '-6739200+0x100' }
      - { series: 'holdfast_certificate_valid_from_seconds{job="holdfast",instance="b:4437"}', values: '-6739200+0x100' }
    alert_rule_test:
      - { eval_time: 50m, alertname: HoldfastCertificateExpiring, exp_alerts: [] }
      - eval_time: 80m
        alertname: HoldfastCertificateExpiring
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: The certificate of node a:4437 was not renewed
              description: It expires in 5d 22h 40m 0s.
              runbook: docs/operations/monitoring.md#a-certificate-expires
  # One certificate has half a day left, another six.
  - interval: 1m
    input_series:
      - { series: 'holdfast_certificate_expiry_seconds{job="holdfast",instance="a:4437"}', values: '43200x20' }
      - { series: 'holdfast_certificate_expiry_seconds{job="holdfast",instance="b:4437"}', values: '518400x20' }
      - { series: 'holdfast_certificate_valid_from_seconds{job="holdfast",instance="a:4437"}', values: '-6739200+0x20' }
      - { series: 'holdfast_certificate_valid_from_seconds{job="holdfast",instance="b:4437"}', values: '-6739200+0x20' }
    alert_rule_test:
      - { eval_time: 4m, alertname: HoldfastCertificateLastDay, exp_alerts: [] }
      - eval_time: 10m
        alertname: HoldfastCertificateLastDay
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: The certificate of node a:4437 expires within a day
              description: It expires in 11h 50m 0s. After that, clients and peers reject connections to this node.
              runbook: docs/operations/monitoring.md#a-certificate-expires
  # Certificates for 24 hours, one new and one with three hours left; and one for 90 days with 20 left.
  - interval: 1m
    input_series:
      - { series: 'holdfast_certificate_valid_from_seconds{job="holdfast",instance="a:4437"}', values: '0+0x100' }
      - { series: 'holdfast_certificate_expiry_seconds{job="holdfast",instance="a:4437"}', values: '86400x100' }
      - { series: 'holdfast_certificate_valid_from_seconds{job="holdfast",instance="b:4437"}', values: '-75600+0x100' }
      - { series: 'holdfast_certificate_expiry_seconds{job="holdfast",instance="b:4437"}', values: '10800x100' }
      - { series: 'holdfast_certificate_valid_from_seconds{job="holdfast",instance="c:4437"}', values: '-6048000+0x100' }
      - { series: 'holdfast_certificate_expiry_seconds{job="holdfast",instance="c:4437"}', values: '1728000x100' }
    alert_rule_test:
      - { eval_time: 50m, alertname: HoldfastCertificateLastDay, exp_alerts: [] }
      - eval_time: 80m
        alertname: HoldfastCertificateExpiring
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "b:4437" }
            exp_annotations:
              summary: The certificate of node b:4437 was not renewed
              description: It expires in 1h 40m 0s.
              runbook: docs/operations/monitoring.md#a-certificate-expires
      - eval_time: 80m
        alertname: HoldfastCertificateLastDay
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "b:4437" }
            exp_annotations:
              summary: The certificate of node b:4437 expires within a day
              description: It expires in 1h 40m 0s. After that, clients and peers reject connections to this node.
              runbook: docs/operations/monitoring.md#a-certificate-expires
  # A node reaches its connection limit. Failed handshakes do not count.
  - interval: 1m
    input_series:
      - { series: 'holdfast_connections_rejected_total{job="holdfast",instance="a:4437",reason="limit"}', values: '0x20 0+10x20' }
      - { series: 'holdfast_connections_rejected_total{job="holdfast",instance="a:4437",reason="tls_handshake"}', values: '0+10x40' }
    alert_rule_test:
      - { eval_time: 19m, alertname: HoldfastConnectionLimit, exp_alerts: [] }
      - eval_time: 30m
        alertname: HoldfastConnectionLimit
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437", reason: limit }
            exp_annotations:
              summary: Node a:4437 is rejecting connections
              description: It has reached http.max_connections.
              runbook: docs/operations/deploy.md#connections
  # One node drops lines, another did so long ago.
  - interval: 1m
    input_series:
      - { series: 'holdfast_log_lines_dropped_total{job="holdfast",instance="a:4437"}', values: '0x20 0+10x20' }
      - { series: 'holdfast_log_lines_dropped_total{job="holdfast",instance="b:4437"}', values: '70x40' }
    alert_rule_test:
      - { eval_time: 19m, alertname: HoldfastLogLinesDropped, exp_alerts: [] }
      - eval_time: 40m
        alertname: HoldfastLogLinesDropped
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Node a:4437 is dropping log lines
              description: About 150 lines were dropped in 15 minutes, because the consumer of the node's standard error is too slow.
              runbook: docs/operations/monitoring.md#log
  # One of two nodes refuses appends.
  - interval: 1m
    input_series:
      - { series: 'holdfast_disk_refuses_appends{job="holdfast",instance="a:4437"}', values: '0 1x9' }
      - { series: 'holdfast_disk_refuses_appends{job="holdfast",instance="b:4437"}', values: '0x10' }
    alert_rule_test:
      - { eval_time: 1m, alertname: HoldfastAppendsRefused, exp_alerts: [] }
      - eval_time: 3m
        alertname: HoldfastAppendsRefused
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Node a:4437 is rejecting appends because its disk is full
              description: Node a:4437 transfers leadership. Groups without a quorum of voters with free space reject appends with 507.
              runbook: docs/operations/deploy.md#disks
  # One node cannot repair two records; another repairs one within a minute.
  - interval: 1m
    input_series:
      - { series: 'holdfast_journal_corrupt_records{job="holdfast",instance="a:4437"}', values: '0 2x9' }
      - { series: 'holdfast_journal_corrupt_records{job="holdfast",instance="b:4437"}', values: '0 0 1 0x7' }
      - { series: 'holdfast_journal_corruptions_total{job="holdfast",instance="a:4437"}', values: '0x10' }
      - { series: 'holdfast_journal_corruptions_total{job="holdfast",instance="b:4437"}', values: '0 0 1x8' }
    alert_rule_test:
      - { eval_time: 4m, alertname: HoldfastCorruptionUnrepaired, exp_alerts: [] }
      - eval_time: 8m
        alertname: HoldfastCorruptionUnrepaired
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Node a:4437 has corrupt records that it cannot repair
              description: No reachable replica has provided an intact copy of 2 records for five minutes.
              runbook: docs/operations/recovery.md#corruption
      - { eval_time: 1m, alertname: HoldfastCorruptionFound, exp_alerts: [] }
      - eval_time: 8m
        alertname: HoldfastCorruptionFound
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "b:4437" }
            exp_annotations:
              summary: Node b:4437 has found corrupt records
              description: The node repairs them from other replicas, but the disk of b:4437 may be failing.
              runbook: docs/operations/recovery.md#corruption
  # One disk has 10 % left, another 20 %.
  - interval: 1m
    input_series:
      - { series: 'holdfast_disk_free_bytes{job="holdfast",instance="a:4437"}', values: '50 10x20' }
      - { series: 'holdfast_disk_size_bytes{job="holdfast",instance="a:4437"}', values: '100x20' }
      - { series: 'holdfast_disk_free_bytes{job="holdfast",instance="b:4437"}', values: '20x20' }
      - { series: 'holdfast_disk_size_bytes{job="holdfast",instance="b:4437"}', values: '100x20' }
    alert_rule_test:
      - { eval_time: 5m, alertname: HoldfastDiskNearlyFull, exp_alerts: [] }
      - eval_time: 8m
        alertname: HoldfastDiskNearlyFull
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: The disk of node a:4437 is nearly full
              description: >-
                10% of the disk is free. The replicas of a group grow at the same rate, and it rejects appends when their disks are full.
              runbook: docs/operations/deploy.md#disks
  # One disk has 20 % left, another 40 %.
  - interval: 1m
    input_series:
      - { series: 'holdfast_disk_free_bytes{job="holdfast",instance="a:4437"}', values: '20x40' }
      - { series: 'holdfast_disk_size_bytes{job="holdfast",instance="a:4437"}', values: '100x40' }
      - { series: 'holdfast_disk_free_bytes{job="holdfast",instance="b:4437"}', values: '40x40' }
      - { series: 'holdfast_disk_size_bytes{job="holdfast",instance="b:4437"}', values: '100x40' }
    alert_rule_test:
      - { eval_time: 20m, alertname: HoldfastDiskFilling, exp_alerts: [] }
      - eval_time: 35m
        alertname: HoldfastDiskFilling
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: The disk of node a:4437 is filling up
              description: 20% of the disk is free. Delete or trim streams, tier cold data to an object store, or enlarge the disk.
              runbook: docs/operations/deploy.md#disks
  # A node reports the failure once and ends.
  - interval: 1m
    input_series:
      - { series: 'holdfast_journal_poisoned{job="holdfast",instance="a:4437"}', values: '0 0 1 stale' }
      - { series: 'holdfast_journal_poisoned{job="holdfast",instance="b:4437"}', values: '0x20' }
    alert_rule_test:
      - { eval_time: 1m, alertname: HoldfastJournalPoisoned, exp_alerts: [] }
      - eval_time: 5m
        alertname: HoldfastJournalPoisoned
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: The disk of node a:4437 failed
              description: A journal write or sync failed, and the node exits. Check the disk before you restart the node.
              runbook: docs/operations/recovery.md#a-node-is-lost
  # One disk stalls, another was slow once.
  - interval: 1m
    input_series:
      - { series: 'holdfast_journal_oldest_wait_seconds{job="holdfast",instance="a:4437"}', values: '0 30+60x9' }
      - { series: 'holdfast_journal_oldest_wait_seconds{job="holdfast",instance="b:4437"}', values: '0 12 0x8' }
    alert_rule_test:
      - { eval_time: 1m, alertname: HoldfastDiskStalled, exp_alerts: [] }
      - eval_time: 3m
        alertname: HoldfastDiskStalled
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: The disk of node a:4437 is stalled
              description: A write has been pending for 2m 30s. The node transfers leadership if other nodes are available.
              runbook: docs/operations/clusters.md#when-a-leader-fails
  # 2 % of one node's syncs take longer than a second, none of another's.
  - interval: 1m
    input_series:
      - { series: 'holdfast_journal_sync_seconds_bucket{job="holdfast",instance="a:4437",le="0.25"}', values: '0+90x30' }
      - { series: 'holdfast_journal_sync_seconds_bucket{job="holdfast",instance="a:4437",le="1"}', values: '0+98x30' }
      - { series: 'holdfast_journal_sync_seconds_bucket{job="holdfast",instance="a:4437",le="10"}', values: '0+100x30' }
      - { series: 'holdfast_journal_sync_seconds_bucket{job="holdfast",instance="a:4437",le="+Inf"}', values: '0+100x30' }
      - { series: 'holdfast_journal_sync_seconds_bucket{job="holdfast",instance="b:4437",le="0.25"}', values: '0+90x30' }
      - { series: 'holdfast_journal_sync_seconds_bucket{job="holdfast",instance="b:4437",le="1"}', values: '0+100x30' }
      - { series: 'holdfast_journal_sync_seconds_bucket{job="holdfast",instance="b:4437",le="10"}', values: '0+100x30' }
      - { series: 'holdfast_journal_sync_seconds_bucket{job="holdfast",instance="b:4437",le="+Inf"}', values: '0+100x30' }
    alert_rule_test:
      - { eval_time: 5m, alertname: HoldfastSlowSyncs, exp_alerts: [] }
      - eval_time: 25m
        alertname: HoldfastSlowSyncs
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: The disk of node a:4437 is slow
              description: The 99th percentile of sync latency exceeds one second, which delays appends.
              runbook: docs/operations/monitoring.md#a-node-is-overloaded
  # One node refuses every tenth request, the clients of another send bodies that are too large.
  - interval: 1m
    input_series:
      - { series: 'holdfast_http_requests_total{job="holdfast",instance="a:4437",method="POST",status="204"}', values: '0+90x20' }
      - { series: 'holdfast_http_requests_total{job="holdfast",instance="a:4437",method="POST",status="503"}', values: '0+10x20' }
      - { series: 'holdfast_http_rejections_total{job="holdfast",instance="a:4437",reason="no_leader"}', values: '0+10x20' }
      - { series: 'holdfast_http_requests_total{job="holdfast",instance="b:4437",method="POST",status="413"}', values: '0+100x20' }
      - { series: 'holdfast_http_rejections_total{job="holdfast",instance="b:4437",reason="body_too_large"}', values: '0+100x20' }
    alert_rule_test:
      - { eval_time: 4m, alertname: HoldfastManyErrors, exp_alerts: [] }
      - eval_time: 12m
        alertname: HoldfastManyErrors
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Node a:4437 has a high error rate
              description: 10% of requests fail with a server-side error. See holdfast_http_rejections_total for the error codes.
              runbook: docs/reference/errors.md
  # A first failure, a further one, and one of long ago.
  - interval: 1m
    input_series:
      - { series: 'holdfast_http_rejections_total{job="holdfast",instance="a:4437",reason="internal"}', values: '_x20 1x20' }
      - { series: 'holdfast_http_rejections_total{job="holdfast",instance="b:4437",reason="read_failed"}', values: '1x20 2x20' }
      - { series: 'holdfast_http_rejections_total{job="holdfast",instance="c:4437",reason="internal"}', values: '1x40' }
      - { series: 'holdfast_http_rejections_total{job="holdfast",instance="c:4437",reason="no_leader"}', values: '0+1x40' }
    alert_rule_test:
      - { eval_time: 19m, alertname: HoldfastServerFault, exp_alerts: [] }
      - eval_time: 24m
        alertname: HoldfastServerFault
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437", reason: internal }
            exp_annotations:
              summary: Node a:4437 is returning 500 internal
              description: >-
                "read_failed" indicates corrupt data on this node or in the object store, and "internal" indicates a bug. See the node's log
                for details.
              runbook: docs/reference/errors.md
          - exp_labels: { severity: ticket, job: holdfast, instance: "b:4437", reason: read_failed }
            exp_annotations:
              summary: Node b:4437 is returning 500 read_failed
              description: >-
                "read_failed" indicates corrupt data on this node or in the object store, and "internal" indicates a bug. See the node's log
                for details.
              runbook: docs/reference/errors.md
  # One node refuses for a quarter of an hour, another for a minute.
  - interval: 1m
    input_series:
      - { series: 'holdfast_http_rejections_total{job="holdfast",instance="a:4437",reason="backpressure"}', values: '0+120x20' }
      - { series: 'holdfast_http_rejections_total{job="holdfast",instance="b:4437",reason="backpressure"}', values: '0 120x20' }
      - { series: 'holdfast_http_rejections_total{job="holdfast",instance="c:4437",reason="no_leader"}', values: '0+120x20' }
    alert_rule_test:
      - { eval_time: 8m, alertname: HoldfastOverloaded, exp_alerts: [] }
      - eval_time: 15m
        alertname: HoldfastOverloaded
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Node a:4437 is overloaded
              description: It has rejected 2 requests per second with 503 backpressure for ten minutes.
              runbook: docs/operations/monitoring.md#a-node-is-overloaded
  # 2 % of one node's reads take longer than a second; live reads may.
  - interval: 1m
    input_series:
      - { series: 'holdfast_http_first_byte_seconds_bucket{job="holdfast",instance="a:4437",errand="read",le="1"}', values: '0+98x30' }
      - { series: 'holdfast_http_first_byte_seconds_bucket{job="holdfast",instance="a:4437",errand="read",le="2.5"}', values: '0+100x30' }
      - { series: 'holdfast_http_first_byte_seconds_bucket{job="holdfast",instance="a:4437",errand="read",le="+Inf"}', values: '0+100x30' }
      - { series: 'holdfast_http_first_byte_seconds_bucket{job="holdfast",instance="b:4437",errand="live",le="1"}', values: '0+10x30' }
      - { series: 'holdfast_http_first_byte_seconds_bucket{job="holdfast",instance="b:4437",errand="live",le="2.5"}', values: '0+100x30' }
      - { series: 'holdfast_http_first_byte_seconds_bucket{job="holdfast",instance="b:4437",errand="live",le="+Inf"}', values: '0+100x30' }
    alert_rule_test:
      - { eval_time: 10m, alertname: HoldfastSlowReads, exp_alerts: [] }
      - eval_time: 20m
        alertname: HoldfastSlowReads
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Reads from node a:4437 are slow
              description: The 99th percentile of the time to first byte exceeds one second.
              runbook: docs/operations/monitoring.md#a-node-is-overloaded
  # One node misses an object, another did so long ago.
  - interval: 1m
    input_series:
      - { series: 'holdfast_cold_missing_total{job="holdfast",instance="a:4437"}', values: '0x70 3x60' }
      - { series: 'holdfast_cold_damaged_total{job="holdfast",instance="a:4437"}', values: '0x130' }
      - { series: 'holdfast_cold_missing_total{job="holdfast",instance="b:4437"}', values: '5x130' }
      - { series: 'holdfast_cold_damaged_total{job="holdfast",instance="b:4437"}', values: '0x130' }
    alert_rule_test:
      - { eval_time: 70m, alertname: HoldfastObjectsDamaged, exp_alerts: [] }
      - eval_time: 120m
        alertname: HoldfastObjectsDamaged
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Objects of holdfast are missing or corrupt
              description: >-
                3 reads by a:4437 in the last hour found objects that another program deleted or modified in the S3 bucket. Stop that
                program first.
              runbook: docs/operations/cold.md#errors
  # Calls of one node keep failing, another had one failure.
  - interval: 1m
    input_series:
      - { series: 'holdfast_cold_failures_total{job="holdfast",instance="a:4437"}', values: '0+60x30' }
      - { series: 'holdfast_cold_failures_total{job="holdfast",instance="b:4437"}', values: '0 1x30' }
    alert_rule_test:
      - { eval_time: 10m, alertname: HoldfastColdStoreFails, exp_alerts: [] }
      - eval_time: 20m
        alertname: HoldfastColdStoreFails
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, instance: "a:4437" }
            exp_annotations:
              summary: Object store requests from node a:4437 are failing
              description: >-
                Requests have failed at a rate of 1 per second for 15 minutes. Cold data cannot be read, and new data accumulates in the
                journal.
              runbook: docs/operations/cold.md#what-can-go-wrong
  # An object stays missing while the leader changes; another cluster rewrites its backup.
  - interval: 1m
    input_series:
      - { series: 'holdfast_cold_audit_failed{job="holdfast",instance="a:4437",group="0"}', values: '1x8 stale' }
      - { series: 'holdfast_cold_audit_failed{job="holdfast",instance="b:4437",group="0"}', values: '_x9 0 1x20' }
      - { series: 'holdfast_cold_audit_failed{job="holdfast-2",instance="c:4437",group="0"}', values: '1x3 0x20' }
    alert_rule_test:
      - { eval_time: 12m, alertname: HoldfastAuditFailed, exp_alerts: [] }
      - eval_time: 17m
        alertname: HoldfastAuditFailed
        exp_alerts:
          - exp_labels: { severity: page, job: holdfast }
            exp_annotations:
              summary: The object store of holdfast has failed its audit
              description: Objects are missing, or the backup cannot be read or written. A restore may fail or lose data.
              runbook: docs/operations/cold.md#audit
  # The backup of group 0 stops, and its new leader knows of none; that of group 1 is two minutes old.
  - interval: 1m
    input_series:
      - { series: 'holdfast_raft_applied_entries{job="holdfast",instance="a:4437",group="0"}', values: '100+10x40' }
      - { series: 'holdfast_raft_applied_entries{job="holdfast",instance="b:4437",group="0"}', values: '100+10x40' }
      - { series: 'holdfast_cold_recorded_entries{job="holdfast",instance="a:4437",group="0"}', values: '100x5 stale' }
      - { series: 'holdfast_raft_applied_entries{job="holdfast",instance="a:4437",group="1"}', values: '100+10x40' }
      - { series: 'holdfast_cold_recorded_entries{job="holdfast",instance="a:4437",group="1"}', values: '80+10x40' }
    alert_rule_test:
      - { eval_time: 12m, alertname: HoldfastBackupBehind, exp_alerts: [] }
      - eval_time: 20m
        alertname: HoldfastBackupBehind
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, group: "0" }
            exp_annotations:
              summary: The backup of group 0 of holdfast is lagging
              description: >-
                100 entries have not been backed up for more than ten minutes. They would be lost if the disks of all nodes were lost.
              runbook: docs/operations/cold.md#what-can-go-wrong
  # The backup stays overdue, except while a new leader's first period runs; tiering is overdue briefly.
  - interval: 1m
    input_series:
      - { series: 'holdfast_duty_overdue{job="holdfast",instance="a:4437",duty="backup",group="0"}', values: '1x4 stale' }
      - { series: 'holdfast_duty_overdue{job="holdfast",instance="b:4437",duty="backup",group="0"}', values: '_x5 0 0 1x20' }
      - { series: 'holdfast_duty_overdue{job="holdfast",instance="b:4437",duty="tiering",group="1"}', values: '1x2 0x20' }
    alert_rule_test:
      - { eval_time: 8m, alertname: HoldfastDutyOverdue, exp_alerts: [] }
      - eval_time: 12m
        alertname: HoldfastDutyOverdue
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast, duty: backup }
            exp_annotations:
              summary: The backup of holdfast is overdue
              description: This background work makes no progress, or has found damage. `holdfast cluster status` names the cause.
              runbook: docs/operations/monitoring.md#a-duty-is-overdue
  # Two subscriptions keep failing while their leader changes; in another cluster, one fails briefly.
  - interval: 1m
    input_series:
      - { series: 'holdfast_subscriptions_failing{job="holdfast",instance="a:4437"}', values: '2x9 0x20' }
      - { series: 'holdfast_subscriptions_failing{job="holdfast",instance="b:4437"}', values: '0x9 2x20' }
      - { series: 'holdfast_subscriptions_failing{job="holdfast-2",instance="c:4437"}', values: '0x14 1x15' }
    alert_rule_test:
      - { eval_time: 10m, alertname: HoldfastSubscriptionsFailing, exp_alerts: [] }
      - eval_time: 20m
        alertname: HoldfastSubscriptionsFailing
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast }
            exp_annotations:
              summary: Subscriptions of holdfast cannot deliver their wakes
              description: >-
                Wakes have failed for 15 minutes, at present those of 2 subscriptions. Their data stays pending.
              runbook: docs/operations/monitoring.md#a-subscription-is-stuck
  # The outbox of one cluster is not drained; that of another is busy, but drained.
  - interval: 1m
    input_series:
      - { series: 'holdfast_subscription_outbox_age_seconds{job="holdfast",instance="a:4437"}', values: '0+60x15' }
      - { series: 'holdfast_subscription_outbox_age_seconds{job="holdfast-2",instance="c:4437"}', values: '2x15' }
    alert_rule_test:
      - { eval_time: 5m, alertname: HoldfastWakesDelayed, exp_alerts: [] }
      - eval_time: 10m
        alertname: HoldfastWakesDelayed
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast }
            exp_annotations:
              summary: Appends in holdfast do not reach their subscriptions
              description: A stream change has waited 10m 0s to be reported to the group of its subscription.
              runbook: docs/operations/monitoring.md#a-subscription-is-stuck

  # A backlog grows old in one cluster, and is worked off in time in another.
  - interval: 1m
    input_series:
      - { series: 'holdfast_subscription_backlog_age_seconds{job="holdfast",instance="a:4437"}', values: '0+60x45' }
      - { series: 'holdfast_subscription_backlog_age_seconds{job="holdfast-2",instance="c:4437"}', values: '0+60x25 0+60x20' }
    alert_rule_test:
      - { eval_time: 33m, alertname: HoldfastSubscriptionBacklogOld, exp_alerts: [] }
      - eval_time: 40m
        alertname: HoldfastSubscriptionBacklogOld
        exp_alerts:
          - exp_labels: { severity: ticket, job: holdfast }
            exp_annotations:
              summary: A subscription of holdfast does not work off its backlog
              description: Data has waited up to 40m 0s for an acknowledgement. Its workers may be stopped or stuck, or its stream parked.
              runbook: docs/operations/monitoring.md#a-subscription-is-stuck
