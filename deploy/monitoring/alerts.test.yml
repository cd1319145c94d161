# For `promtool test rules`. Each fault begins at minute 10. Its alert must be silent until it is due, and fire then.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: up{job="kuorum",instance="a"}
        values: 1x9 0x20
    alert_rule_test:
      - {alertname: KuorumNodeDown, eval_time: 11m}
      - alertname: KuorumNodeDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, instance: a}
            exp_annotations:
              summary: a cannot be scraped.
              description: Start the process, or restore its network.
              runbook: docs/operations.md#when-something-breaks

  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="kuorum",instance="a"}
        values: 1x9 0x20
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="kuorum",instance="b"}
        values: 0x30
    alert_rule_test:
      - {alertname: KuorumNoActiveController, eval_time: 10m}
      - alertname: KuorumNoActiveController
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum}
            exp_annotations:
              summary: The cluster does not have exactly one active controller.
              description: Failed leaders are not replaced. Start a majority of the controllers.
              runbook: docs/operations.md#without-a-controller-quorum

  # The only controller dies. Neither another cluster nor the job for partitions is blamed.
  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="kuorum",instance="a"}
        values: 1x9 stale
      - series: up{job="kuorum",instance="a"}
        values: 1x9 0x20
      - series: up{job="kuorum-partitions",instance="b"}
        values: 1x30
      - series: up{job="kuorum-other",instance="c"}
        values: 1x30
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="kuorum-other",instance="c"}
        values: 1x30
    alert_rule_test:
      - {alertname: KuorumNoActiveController, eval_time: 10m}
      - alertname: KuorumNoActiveController
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum}
            exp_annotations:
              summary: The cluster does not have exactly one active controller.
              description: Failed leaders are not replaced. Start a majority of the controllers.
              runbook: docs/operations.md#without-a-controller-quorum

  # No controller was ever scraped.
  - interval: 1m
    input_series:
      - series: up{job="kuorum",instance="a"}
        values: _x10 0x20
    alert_rule_test:
      - {alertname: KuorumNoActiveController, eval_time: 10m}
      - alertname: KuorumNoActiveController
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum}
            exp_annotations:
              summary: The cluster does not have exactly one active controller.
              description: Failed leaders are not replaced. Start a majority of the controllers.
              runbook: docs/operations.md#without-a-controller-quorum

  # Service discovery removes all targets of a cluster.
  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="kuorum",instance="a"}
        values: 1x9 stale
      - series: up{job="kuorum",instance="a"}
        values: 1x9 stale
    alert_rule_test:
      - {alertname: KuorumNoActiveController, eval_time: 10m}
      - alertname: KuorumNoActiveController
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum}
            exp_annotations:
              summary: The cluster does not have exactly one active controller.
              description: Failed leaders are not replaced. Start a majority of the controllers.
              runbook: docs/operations.md#without-a-controller-quorum

  # No series is left at all.
  - interval: 1m
    input_series:
      - series: up{job="kuorum",instance="a"}
        values: 1x9 stale
    alert_rule_test:
      - {alertname: KuorumNotScraped, eval_time: 11m}
      - alertname: KuorumNotScraped
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus has no Kuorum node to scrape.
              description: Start the nodes, or correct the job's name and targets.
              runbook: docs/operations.md#when-something-breaks

  # A node's stderr fails.
  - interval: 1m
    input_series:
      - series: kuorum_log_lines_dropped_total{job="kuorum",instance="a"}
        values: 0x9 5+6x20
    alert_rule_test:
      - {alertname: KuorumLogLinesLost, eval_time: 9m}
      - alertname: KuorumLogLinesLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, instance: a}
            exp_annotations:
              summary: a loses lines of its own log.
              description: Repair whatever stores or reads its stderr.
              runbook: docs/health.md#log_blocked

  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_offlinepartitionscount{job="kuorum",instance="a"}
        values: 0x9 3x20
    alert_rule_test:
      - {alertname: KuorumOfflinePartitions, eval_time: 10m}
      - alertname: KuorumOfflinePartitions
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum}
            exp_annotations:
              summary: 3 partitions have no leader.
              description: Start a broker that `kuorum status` names.
              runbook: docs/health.md#leaderless_partitions

  - interval: 1m
    input_series:
      - series: kafka_server_replicamanager_underminisrpartitioncount{job="kuorum",instance="a"}
        values: 0x9 3x20
    alert_rule_test:
      - {alertname: KuorumUnderMinIsr, eval_time: 10m}
      - alertname: KuorumUnderMinIsr
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum}
            exp_annotations:
              summary: 3 partitions refuse writes with acks=all.
              description: Too few replicas or racks are in sync. `kuorum status` names the missing brokers, and the remedy.
              runbook: docs/health.md#under_min_isr_partitions

  - interval: 1m
    input_series:
      - series: kafka_server_replicamanager_underreplicatedpartitions{job="kuorum",instance="a"}
        values: 0x9 3x20
    alert_rule_test:
      - {alertname: KuorumUnderReplicated, eval_time: 14m}
      - alertname: KuorumUnderReplicated
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum}
            exp_annotations:
              summary: 3 partitions have a replica out of sync.
              description: Do not stop another broker until it has caught up.
              runbook: docs/health.md#under_replicated_partitions

  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_fencedbrokercount{job="kuorum",instance="a"}
        values: 0x9 3x20
    alert_rule_test:
      - {alertname: KuorumFencedBrokers, eval_time: 14m}
      - alertname: KuorumFencedBrokers
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum}
            exp_annotations:
              summary: 3 brokers are fenced.
              description: Start them, or remove those that are gone for good.
              runbook: docs/health.md#fenced_brokers

  - interval: 1m
    input_series:
      - series: kuorum_disk_available_bytes{job="kuorum",instance="a"}
        values: 30x9 15x20
      - series: kuorum_disk_size_bytes{job="kuorum",instance="a"}
        values: 100x30
    alert_rule_test:
      - {alertname: KuorumDiskSpaceLow, eval_time: 10m}
      - alertname: KuorumDiskSpaceLow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, instance: a}
            exp_annotations:
              summary: A disk of a is over 80% full.
              description: Lower retention, move replicas or enlarge the disk.
              runbook: docs/operations.md#a-disk-is-full

  - interval: 1m
    input_series:
      - series: kuorum_disk_full{job="kuorum",instance="a"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumDiskFull, eval_time: 10m}
      - alertname: KuorumDiskFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum, instance: a}
            exp_annotations:
              summary: A disk of a is full.
              description: Its replicas take no records. Delete data or enlarge the disk.
              runbook: docs/operations.md#a-disk-is-full

  - interval: 1m
    input_series:
      - series: kuorum_controller_slow_disks{job="kuorum",instance="a"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumSlowDisk, eval_time: 11m}
      - alertname: KuorumSlowDisk
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum}
            exp_annotations:
              summary: A slow disk delays writes.
              description: Check the disk that `kuorum status` names.
              runbook: docs/health.md#slow_disk

  - interval: 1m
    input_series:
      - series: kuorum_controller_broker_links_down{job="kuorum",instance="a"}
        values: 0x9 2x20
    alert_rule_test:
      - {alertname: KuorumBrokerLinksDown, eval_time: 10m}
      - alertname: KuorumBrokerLinksDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum}
            exp_annotations:
              summary: Running brokers cannot reach each other.
              description: Check the network of the broker that `kuorum status` names.
              runbook: docs/health.md#broker_link_down

  - interval: 1m
    input_series:
      - series: kafka_log_logmanager_offlinelogdirectorycount{job="kuorum",instance="a"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumOfflineLogDirectory, eval_time: 10m}
      - alertname: KuorumOfflineLogDirectory
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum, instance: a}
            exp_annotations:
              summary: A log directory of a is offline.
              description: Free space or replace the disk, then restart the broker.
              runbook: docs/operations.md#replacing-a-disk

  - interval: 1m
    input_series:
      - series: kafka_controller_controllerstats_uncleanleaderelections_total{job="kuorum",instance="a"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumUncleanElection, eval_time: 9m}
      - alertname: KuorumUncleanElection
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum}
            exp_annotations:
              summary: An unclean election may have lost acknowledged records.
              description: Start the old replicas, then run `kuorum salvage list`.
              runbook: docs/operations.md#forcing-an-unclean-election

  - interval: 1m
    input_series:
      - series: kafka_server_replicamanager_isrshrinks_total{job="kuorum",instance="a"}
        values: 0x9 1+1x20
    alert_rule_test:
      - {alertname: KuorumIsrFlapping, eval_time: 24m}
      - alertname: KuorumIsrFlapping
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum}
            exp_annotations:
              summary: Replicas keep falling out of sync.
              description: "`kuorum events --type isr_shrunk` names the broker. Check its disk and network."
              runbook: docs/operations.md#when-something-breaks

  - interval: 1m
    input_series:
      - series: kafka_server_brokertopicmetrics_failedproducerequests_total{job="kuorum",instance="a"}
        values: 0x9 50+50x20
      - series: kafka_server_brokertopicmetrics_totalproducerequests_total{job="kuorum",instance="a"}
        values: 0+100x30
    alert_rule_test:
      - {alertname: KuorumWritesFailing, eval_time: 12m}
      - alertname: KuorumWritesFailing
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum}
            exp_annotations:
              summary: More than 1 % of Produce requests fail.
              description: "`kuorum clients` names the clients, with their last error and its topic."
              runbook: docs/operations.md#when-something-breaks

  - interval: 1m
    input_series:
      - series: kafka_server_replicamanager_partitionswithlatetransactionscount{job="kuorum",instance="a"}
        values: 0x9 3x20
    alert_rule_test:
      - {alertname: KuorumHangingTransactions, eval_time: 14m}
      - alertname: KuorumHangingTransactions
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum}
            exp_annotations:
              summary: Open transactions block read_committed consumers in 3 partitions.
              description: Run `kuorum transactions find-hanging`.
              runbook: docs/health.md#hanging_transactions

  - interval: 1m
    input_series:
      - series: kuorum_consumergroup_unread_age_seconds{job="kuorum",instance="a",consumergroup="g",topic="t"}
        values: 900x9 901x20
    alert_rule_test:
      - {alertname: KuorumGroupBehind, eval_time: 14m}
      - alertname: KuorumGroupBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, consumergroup: g, topic: t}
            exp_annotations:
              summary: Group g is more than 15 minutes behind on t.
              description: Run `kuorum groups describe`, and read the consumers' logs.
              runbook: docs/health.md#stuck_groups

  - interval: 1m
    input_series:
      - series: kuorum_sharegroup_unfinished_age_seconds{job="kuorum",instance="a",group="g",topic="t"}
        values: 900x9 901x20
    alert_rule_test:
      - {alertname: KuorumShareGroupBehind, eval_time: 14m}
      - alertname: KuorumShareGroupBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, group: g, topic: t}
            exp_annotations:
              summary: Share group g is more than 15 minutes behind on t.
              description: Run `kuorum groups describe`, and read the workers' logs.
              runbook: docs/operations.md#when-something-breaks

  - interval: 1m
    input_series:
      - series: kuorum_sharegroup_blocked_keys{job="kuorum",instance="a",group="g",topic="t"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumShareKeysBlocked, eval_time: 11m}
      - alertname: KuorumShareKeysBlocked
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, group: g, topic: t}
            exp_annotations:
              summary: Share group g has blocked keys in t.
              description: Run `kuorum groups describe`, then `kuorum groups retry` or `skip`.
              runbook: docs/health.md#share_keys_blocked

  - interval: 1m
    input_series:
      - series: kuorum_sharegroup_failing_dead_letters{job="kuorum",instance="a",group="g",topic="t"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumDeadLettersFailing, eval_time: 11m}
      - alertname: KuorumDeadLettersFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, group: g, topic: t}
            exp_annotations:
              summary: Share group g cannot write dead letters for t.
              description: Run `kuorum status` for the cause.
              runbook: docs/health.md#dead_letters_failing

  - interval: 1m
    input_series:
      - series: kuorum_sharegroup_failing_partitions{job="kuorum",instance="a",group="g",topic="t"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumShareDeliveryFailing, eval_time: 11m}
      - alertname: KuorumShareDeliveryFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, group: g, topic: t}
            exp_annotations:
              summary: Brokers cannot deliver records of t to share group g.
              description: Run `kuorum status` for the cause.
              runbook: docs/health.md#share_delivery_failing

  - interval: 1m
    input_series:
      - series: kuorum_sharegroup_full_windows{job="kuorum",instance="a",group="g",topic="t"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumShareWindowFull, eval_time: 14m}
      - alertname: KuorumShareWindowFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, group: g, topic: t}
            exp_annotations:
              summary: Share group g gets no new records from a partition of t.
              description: Run `kuorum groups describe` to find the key that fills the window.
              runbook: docs/health.md#share_window_full

  - interval: 1m
    input_series:
      - series: kuorum_broker_connections{job="kuorum",instance="a",listener="CLIENT"}
        values: 90x9 91x20
      - series: kuorum_broker_connections_limit{job="kuorum",instance="a",listener="CLIENT",set_by="max.connections"}
        values: 100x30
    alert_rule_test:
      - {alertname: KuorumConnectionLimitNear, eval_time: 14m}
      - alertname: KuorumConnectionLimitNear
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, instance: a, listener: CLIENT}
            exp_annotations:
              summary: Listener CLIENT of a is near its connection limit.
              description: At the limit, new clients hang. Close idle clients or raise the limit.
              runbook: docs/health.md#connection_limit_reached

  - interval: 1m
    input_series:
      - series: kuorum_certificate_expiry_timestamp_seconds{job="kuorum",instance="a",listener="CLIENT"}
        values: 1210170x30
    alert_rule_test:
      - {alertname: KuorumCertificateExpiring, eval_time: 9m}
      - alertname: KuorumCertificateExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, instance: a, listener: CLIENT}
            exp_annotations:
              summary: The certificate of listener CLIENT of a expires within 14 days.
              description: Replace the key store file. It is reloaded without a restart.
              runbook: docs/health.md#certificates_expiring

  - interval: 1m
    input_series:
      - series: kuorum_security_findings{job="kuorum",instance="a",code="NEW_CONNECTIONS_FAIL"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumSecurityProblem, eval_time: 11m}
      - alertname: KuorumSecurityProblem
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum, instance: a, code: NEW_CONNECTIONS_FAIL}
            exp_annotations:
              summary: a reports NEW_CONNECTIONS_FAIL.
              description: Run kuorum status for the cause before you restart any node.
              runbook: docs/health.md#new_connections_fail

  - interval: 1m
    input_series:
      - series: kuorum_security_findings{job="kuorum",instance="a",code="REVOCATION_LIST_EXPIRED"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumRevocationListExpired, eval_time: 11m}
      - alertname: KuorumRevocationListExpired
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, instance: a, code: REVOCATION_LIST_EXPIRED}
            exp_annotations:
              summary: a has an expired revocation list.
              description: Replace the file. It is reloaded without a restart.
              runbook: docs/health.md#revocation_list_expired

  - interval: 1m
    input_series:
      - series: kuorum_certificate_reload_failed{job="kuorum",instance="a",listener="CLIENT"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumCertificateNotReloaded, eval_time: 14m}
      - alertname: KuorumCertificateNotReloaded
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, instance: a, listener: CLIENT}
            exp_annotations:
              summary: a cannot load the changed certificate of listener CLIENT.
              description: Repair the file before you restart the node.
              runbook: docs/health.md#certificates_not_reloaded

  - interval: 1m
    input_series:
      - series: kuorum_mirror_partitions{job="kuorum",instance="a",mirror="old",state="stopped"}
        values: 0x9 3x20
      - series: kuorum_mirror_partitions{job="kuorum",instance="a",mirror="old",state="following"}
        values: 6x9 3x20
    alert_rule_test:
      - {alertname: KuorumMirrorStopped, eval_time: 9m}
      - alertname: KuorumMirrorStopped
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum, mirror: old}
            exp_annotations:
              summary: 3 partitions of mirror old have stopped copying.
              description: "`kuorum mirrors status` gives the cause. Fail the topic over, or copy it anew."
              runbook: docs/health.md#mirror_stopped

  - interval: 1m
    input_series:
      - series: kuorum_mirror_source_grew_partitions{job="kuorum",instance="a",mirror="old"}
        values: 0x9 3x20
    alert_rule_test:
      - {alertname: KuorumMirrorSourceGrew, eval_time: 9m}
      - alertname: KuorumMirrorSourceGrew
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum, mirror: old}
            exp_annotations:
              summary: The source of mirror old has records that are missing here, in 3 promoted partitions.
              description: Stop its producers. `kuorum mirrors verify` lists the records.
              runbook: docs/health.md#mirror_source_grew

  - interval: 1m
    input_series:
      - series: kuorum_mirror_lag_seconds{job="kuorum",instance="a",mirror="old"}
        values: 1x9 90x20
      - series: kuorum_mirror_paused{job="kuorum",instance="a",mirror="old"}
        values: 0x30
      - series: kuorum_mirror_lag_seconds{job="kuorum",instance="a",mirror="paused"}
        values: 90x30
      - series: kuorum_mirror_paused{job="kuorum",instance="a",mirror="paused"}
        values: 1x30
    alert_rule_test:
      - {alertname: KuorumMirrorBehind, eval_time: 14m}
      - alertname: KuorumMirrorBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, mirror: old}
            exp_annotations:
              summary: Mirror old is more than a minute behind.
              description: A failover would lose what it lacks. Check the throttle and the network.
              runbook: docs/health.md#mirror_lagging

  - interval: 1m
    input_series:
      - series: kuorum_mirror_offsets_age_seconds{job="kuorum",instance="a",mirror="old"}
        values: 5x9 90x20
    alert_rule_test:
      - {alertname: KuorumMirrorOffsetsStale, eval_time: 11m}
      - alertname: KuorumMirrorOffsetsStale
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, mirror: old}
            exp_annotations:
              summary: The groups' offsets of mirror old are more than a minute old.
              description: >-
                `kuorum mirrors status` names the cause.
                End the source's open transaction, or fail that topic over.
              runbook: docs/health.md#mirror_offsets_stale

  - interval: 1m
    input_series:
      - series: kuorum_mirror_source_reachable{job="kuorum",instance="a",mirror="old"}
        values: 1x9 0x20
    alert_rule_test:
      - {alertname: KuorumMirrorSourceUnreachable, eval_time: 11m}
      - alertname: KuorumMirrorSourceUnreachable
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, mirror: old}
            exp_annotations:
              summary: Mirror old cannot read its source.
              description: "`kuorum mirrors status` says whether the network, the login or a right is at fault."
              runbook: docs/health.md#mirror_source_unreachable

  - interval: 1m
    input_series:
      - series: kuorum_mirror_skipped_topics{job="kuorum",instance="a",mirror="old"}
        values: 0x9 3x20
    alert_rule_test:
      - {alertname: KuorumMirrorSkipsTopics, eval_time: 14m}
      - alertname: KuorumMirrorSkipsTopics
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, mirror: old}
            exp_annotations:
              summary: Mirror old cannot follow 3 topics that it selects.
              description: "`kuorum mirrors status` names them and the cause."
              runbook: docs/health.md#mirror_topic_skipped

  - interval: 1m
    input_series:
      - series: kuorum_mirror_paused{job="kuorum",instance="a",mirror="old"}
        values: 0x9 1x70
    alert_rule_test:
      - {alertname: KuorumMirrorPaused, eval_time: 69m}
      - alertname: KuorumMirrorPaused
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, mirror: old}
            exp_annotations:
              summary: Mirror old has been paused for an hour.
              description: Resume it before the source deletes records that it lacks.
              runbook: docs/health.md#mirror_paused

  - interval: 1m
    input_series:
      - series: kuorum_archive_problems{job="kuorum",instance="a",code="ARCHIVE_BEHIND"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumArchiveBehind, eval_time: 11m}
      - alertname: KuorumArchiveBehind
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum}
            exp_annotations:
              summary: The newest restore point is more than three intervals old.
              description: "A disaster would lose everything since. `kuorum archive status` gives the cause."
              runbook: docs/health.md#archive_behind

  - interval: 1m
    input_series:
      - series: kuorum_archive_problems{job="kuorum",instance="a",code="ARCHIVE_DAMAGED"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumArchiveProblem, eval_time: 14m}
      - alertname: KuorumArchiveProblem
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, code: ARCHIVE_DAMAGED}
            exp_annotations:
              summary: The archive reports ARCHIVE_DAMAGED.
              description: "`kuorum archive status` names the nodes or objects. Local disks may fill meanwhile."
              runbook: docs/health.md#archive_damaged

  # Only findings without a cause and without a more specific alert fire the general ones.
  - interval: 1m
    input_series:
      - series: kuorum_health_findings{job="kuorum",code="LOST_RECORDS",severity="critical",fault="cluster"}
        values: 0x9 1x20
      - series: kuorum_health_findings{job="kuorum",code="GROUP_RECORDS_EXPIRED",severity="notice",fault="application"}
        values: 0x9 1x20
      - series: kuorum_health_findings{job="kuorum",code="VOTERS_BEHIND",severity="warning",cause="DISK_FULL"}
        values: 0x9 1x20
      - series: kuorum_health_findings{job="kuorum",code="OPEN_LISTENERS",severity="info"}
        values: 0x9 1x20
      - series: kuorum_health_findings{job="kuorum",code="SHARE_KEYS_BLOCKED",severity="warning",covered_by="KuorumShareKeysBlocked"}
        values: 0x9 1x20
      - series: kuorum_sharegroup_blocked_keys{job="kuorum-partitions",group="g",topic="t"}
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: KuorumHealthProblem, eval_time: 11m}
      - alertname: KuorumHealthProblem
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: kuorum, code: LOST_RECORDS, fault: cluster}
            exp_annotations:
              summary: Health reports LOST_RECORDS, a fault of the cluster.
              description: "`kuorum status` names what is affected, and the remedy."
              runbook: docs/health.md#lost_records
      - alertname: KuorumHealthNote
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: kuorum, code: GROUP_RECORDS_EXPIRED, fault: application}
            exp_annotations:
              summary: Health notes GROUP_RECORDS_EXPIRED, a fault of the application.
              description: "`kuorum status` names what is affected, and the remedy."
              runbook: docs/health.md#group_records_expired

  # A combined node dies, and raises one alert.
  - interval: 1m
    input_series:
      - series: up{job="kuorum",instance="a:1"}
        values: 1x9 0x20
      - series: up{job="kuorum",instance="a:2"}
        values: 1x9 0x20
      - series: up{job="kuorum-partitions",instance="a:1"}
        values: 1x9 0x20
      - series: kuorum_node_info{job="kuorum",instance="a:1",node_id="1",role="broker"}
        values: 1x9 stale
      - series: kuorum_node_info{job="kuorum",instance="a:2",node_id="1",role="controller"}
        values: 1x9 stale
      - series: kafka_controller_kafkacontroller_fencedbrokercount{job="kuorum",instance="b:2"}
        values: 0x9 1x20
      - series: kafka_server_replicamanager_underreplicatedpartitions{job="kuorum",instance="b:1"}
        values: 0x9 1x20
      - series: kuorum_health_findings{job="kuorum",code="FENCED_BROKERS",severity="warning",covered_by="KuorumFencedBrokers"}
        values: 0x9 1x20
      - series: kuorum_health_findings{job="kuorum",code="CONTROLLERS_UNREACHABLE",severity="warning",covered_by="KuorumNodeDown"}
        values: 0x9 1x20
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertname!="KuorumNoActiveController"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="KuorumNodeDown",instance="a:1"}', value: 1}
