# Prometheus alert rules for Kuorum. `make alerts` tests them.
# Scrape all nodes of a cluster in one job whose name starts with `kuorum` (docs/monitoring.md).
# Each `runbook` is a path in Kuorum's repository.
groups:
  - name: kuorum
    rules:
      - alert: KuorumNodeDown
        # One alert for a process, although a broker is in two jobs and a combined node has two ports.
        expr: |-
          up{job=~"kuorum.*"} == 0
            unless on (job, instance) (
              up{job=~".*partitions.*"} and on (instance) up{job=~"kuorum.*", job!~".*partitions.*"} == 0
            )
            unless on (job, instance) (
              label_replace(last_over_time(kuorum_node_info{role="controller"}[1d]), "host", "$1", "instance", "(.*):.*")
                and on (job, node_id, host) (
                  label_replace(last_over_time(kuorum_node_info{role="broker"}[1d]), "host", "$1", "instance", "(.*):.*")
                    and on (job, instance) up == 0
                )
            )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          description: Start the process, or restore its network.
          runbook: docs/operations.md#when-something-breaks

      - alert: KuorumNotScraped
        expr: absent(up{job=~"kuorum.*"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus has no Kuorum node to scrape.
          description: Start the nodes, or correct the job's name and targets.
          runbook: docs/operations.md#when-something-breaks

      - alert: KuorumLogLinesLost
        expr: increase(kuorum_log_lines_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} loses lines of its own log."
          description: Repair whatever stores or reads its stderr.
          runbook: docs/health.md#log_blocked

      - alert: KuorumNoActiveController
        # Controllers that are down report nothing. The count is then 0 for each job that has
        # targets, or had controllers before service discovery removed them.
        expr: |-
          (
            sum by (job) (kafka_controller_kafkacontroller_activecontrollercount)
              or 0 * count by (job) (up{job=~"kuorum.*", job!~".*partitions.*"})
              or 0 * count by (job) (count_over_time(kafka_controller_kafkacontroller_activecontrollercount[6h]))
          ) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster does not have exactly one active controller.
          description: Failed leaders are not replaced. Start a majority of the controllers.
          runbook: docs/operations.md#without-a-controller-quorum

      - alert: KuorumOfflinePartitions
        expr: max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader."
          description: Start a broker that `kuorum status` names.
          runbook: docs/health.md#leaderless_partitions

      - alert: KuorumUnderMinIsr
        expr: sum by (job) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse writes with acks=all."
          description: Too few replicas or racks are in sync. `kuorum status` names the missing brokers, and the remedy.
          runbook: docs/health.md#under_min_isr_partitions

      - alert: KuorumUnderReplicated
        # A fenced broker has its own alert.
        expr: |-
          sum by (job) (kafka_server_replicamanager_underreplicatedpartitions) > 0
            unless on (job) kafka_controller_kafkacontroller_fencedbrokercount > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have a replica out of sync."
          description: Do not stop another broker until it has caught up.
          runbook: docs/health.md#under_replicated_partitions

      - alert: KuorumFencedBrokers
        # Silent while as many brokers are reported as down.
        expr: |-
          max by (job) (kafka_controller_kafkacontroller_fencedbrokercount) > 0
            unless max by (job) (kafka_controller_kafkacontroller_fencedbrokercount)
              <= count by (job) (last_over_time(kuorum_node_info{role="broker"}[1d]) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers are fenced."
          description: Start them, or remove those that are gone for good.
          runbook: docs/health.md#fenced_brokers

      - alert: KuorumDiskSpaceLow
        expr: kuorum_disk_available_bytes / kuorum_disk_size_bytes < 0.2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A disk of {{ $labels.instance }} is over 80% full.
          description: Lower retention, move replicas or enlarge the disk.
          runbook: docs/operations.md#a-disk-is-full

      - alert: KuorumDiskFull
        expr: kuorum_disk_full > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A disk of {{ $labels.instance }} is full.
          description: Its replicas take no records. Delete data or enlarge the disk.
          runbook: docs/operations.md#a-disk-is-full

      - alert: KuorumSlowDisk
        expr: max by (job) (kuorum_controller_slow_disks) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A slow disk delays writes.
          description: Check the disk that `kuorum status` names.
          runbook: docs/health.md#slow_disk

      - alert: KuorumBrokerLinksDown
        expr: max by (job) (kuorum_controller_broker_links_down) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Running brokers cannot reach each other.
          description: Check the network of the broker that `kuorum status` names.
          runbook: docs/health.md#broker_link_down

      - alert: KuorumOfflineLogDirectory
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A log directory of {{ $labels.instance }} is offline.
          description: Free space or replace the disk, then restart the broker.
          runbook: docs/operations.md#replacing-a-disk

      - alert: KuorumUncleanElection
        expr: sum by (job) (increase(kafka_controller_controllerstats_uncleanleaderelections_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: An unclean election may have lost acknowledged records.
          description: Start the old replicas, then run `kuorum salvage list`.
          runbook: docs/operations.md#forcing-an-unclean-election

      - alert: KuorumIsrFlapping
        expr: sum by (job) (rate(kafka_server_replicamanager_isrshrinks_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Replicas keep falling out of sync.
          description: "`kuorum events --type isr_shrunk` names the broker. Check its disk and network."
          runbook: docs/operations.md#when-something-breaks

      - alert: KuorumWritesFailing
        expr: |-
          sum by (job) (rate(kafka_server_brokertopicmetrics_failedproducerequests_total[2m]))
            / sum by (job) (rate(kafka_server_brokertopicmetrics_totalproducerequests_total[2m])) > 0.01
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: More than 1 % of Produce requests fail.
          description: "`kuorum clients` names the clients, with their last error and its topic."
          runbook: docs/operations.md#when-something-breaks

      - alert: KuorumHangingTransactions
        expr: sum by (job) (kafka_server_replicamanager_partitionswithlatetransactionscount) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Open transactions block read_committed consumers in {{ $value }} partitions.
          description: Run `kuorum transactions find-hanging`.
          runbook: docs/health.md#hanging_transactions

      - alert: KuorumGroupBehind
        expr: max by (job, consumergroup, topic) (kuorum_consumergroup_unread_age_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.consumergroup }} is more than 15 minutes behind on {{ $labels.topic }}.
          description: Run `kuorum groups describe`, and read the consumers' logs.
          runbook: docs/health.md#stuck_groups

      - alert: KuorumShareGroupBehind
        expr: max by (job, group, topic) (kuorum_sharegroup_unfinished_age_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Share group {{ $labels.group }} is more than 15 minutes behind on {{ $labels.topic }}.
          description: Run `kuorum groups describe`, and read the workers' logs.
          runbook: docs/operations.md#when-something-breaks

      - alert: KuorumShareKeysBlocked
        expr: max by (job, group, topic) (kuorum_sharegroup_blocked_keys) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Share group {{ $labels.group }} has blocked keys in {{ $labels.topic }}.
          description: Run `kuorum groups describe`, then `kuorum groups retry` or `skip`.
          runbook: docs/health.md#share_keys_blocked

      - alert: KuorumDeadLettersFailing
        expr: max by (job, group, topic) (kuorum_sharegroup_failing_dead_letters) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Share group {{ $labels.group }} cannot write dead letters for {{ $labels.topic }}.
          description: Run `kuorum status` for the cause.
          runbook: docs/health.md#dead_letters_failing

      - alert: KuorumShareDeliveryFailing
        expr: max by (job, group, topic) (kuorum_sharegroup_failing_partitions) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Brokers cannot deliver records of {{ $labels.topic }} to share group {{ $labels.group }}.
          description: Run `kuorum status` for the cause.
          runbook: docs/health.md#share_delivery_failing

      - alert: KuorumShareWindowFull
        expr: max by (job, group, topic) (kuorum_sharegroup_full_windows) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Share group {{ $labels.group }} gets no new records from a partition of {{ $labels.topic }}.
          description: Run `kuorum groups describe` to find the key that fills the window.
          runbook: docs/health.md#share_window_full

      - alert: KuorumConnectionLimitNear
        expr: kuorum_broker_connections / ignoring (set_by) kuorum_broker_connections_limit > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Listener {{ $labels.listener }} of {{ $labels.instance }} is near its connection limit.
          description: At the limit, new clients hang. Close idle clients or raise the limit.
          runbook: docs/health.md#connection_limit_reached

      - alert: KuorumCertificateExpiring
        expr: kuorum_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The certificate of listener {{ $labels.listener }} of {{ $labels.instance }} expires within 14 days.
          description: Replace the key store file. It is reloaded without a restart.
          runbook: docs/health.md#certificates_expiring

      - alert: KuorumCertificateNotReloaded
        expr: kuorum_certificate_reload_failed > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load the changed certificate of listener {{ $labels.listener }}."
          description: Repair the file before you restart the node.
          runbook: docs/health.md#certificates_not_reloaded

      - alert: KuorumSecurityProblem
        expr: kuorum_security_findings{code!="REVOCATION_LIST_EXPIRED"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}."
          description: Run kuorum status for the cause before you restart any node.
          runbook: "docs/health.md#{{ $labels.code | toLower }}"

      - alert: KuorumRevocationListExpired
        expr: kuorum_security_findings{code="REVOCATION_LIST_EXPIRED"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has an expired revocation list."
          description: Replace the file. It is reloaded without a restart.
          runbook: docs/health.md#revocation_list_expired

      - alert: KuorumMirrorStopped
        expr: max by (job, mirror) (kuorum_mirror_partitions{state="stopped"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of mirror {{ $labels.mirror }} have stopped copying."
          description: "`kuorum mirrors status` gives the cause. Fail the topic over, or copy it anew."
          runbook: docs/health.md#mirror_stopped

      - alert: KuorumMirrorSourceGrew
        expr: max by (job, mirror) (kuorum_mirror_source_grew_partitions) > 0
        labels: {severity: critical}
        annotations:
          summary: The source of mirror {{ $labels.mirror }} has records that are missing here, in {{ $value }} promoted partitions.
          description: Stop its producers. `kuorum mirrors verify` lists the records.
          runbook: docs/health.md#mirror_source_grew

      - alert: KuorumMirrorBehind
        expr: |-
          max by (job, mirror) (kuorum_mirror_lag_seconds) > 60
            unless max by (job, mirror) (kuorum_mirror_paused) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Mirror {{ $labels.mirror }} is more than a minute behind.
          description: A failover would lose what it lacks. Check the throttle and the network.
          runbook: docs/health.md#mirror_lagging

      - alert: KuorumMirrorOffsetsStale
        expr: |-
          max by (job, mirror) (kuorum_mirror_offsets_age_seconds) > 60
            unless max by (job, mirror) (kuorum_mirror_paused) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The groups' offsets of mirror {{ $labels.mirror }} are more than a minute old.
          description: >-
            `kuorum mirrors status` names the cause.
            End the source's open transaction, or fail that topic over.
          runbook: docs/health.md#mirror_offsets_stale

      - alert: KuorumMirrorSourceUnreachable
        expr: max by (job, mirror) (kuorum_mirror_source_reachable) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Mirror {{ $labels.mirror }} cannot read its source.
          description: "`kuorum mirrors status` says whether the network, the login or a right is at fault."
          runbook: docs/health.md#mirror_source_unreachable

      - alert: KuorumMirrorSkipsTopics
        expr: max by (job, mirror) (kuorum_mirror_skipped_topics) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Mirror {{ $labels.mirror }} cannot follow {{ $value }} topics that it selects.
          description: "`kuorum mirrors status` names them and the cause."
          runbook: docs/health.md#mirror_topic_skipped

      - alert: KuorumMirrorPaused
        expr: max by (job, mirror) (kuorum_mirror_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Mirror {{ $labels.mirror }} has been paused for an hour.
          description: Resume it before the source deletes records that it lacks.
          runbook: docs/health.md#mirror_paused

      - alert: KuorumArchiveBehind
        expr: max by (job) (kuorum_archive_problems{code="ARCHIVE_BEHIND"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The newest restore point is more than three intervals old.
          description: "A disaster would lose everything since. `kuorum archive status` gives the cause."
          runbook: docs/health.md#archive_behind

      - alert: KuorumArchiveProblem
        expr: max by (job, code) (kuorum_archive_problems{code!="ARCHIVE_BEHIND"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The archive reports {{ $labels.code }}.
          description: "`kuorum archive status` names the nodes or objects. Local disks may fill meanwhile."
          runbook: "docs/health.md#{{ $labels.code | toLower }}"

      # The last two cover every health code. They are silent while a more specific alert, which the
      # label `covered_by` names, is pending or firing, and for the consequences of another finding.
      - alert: KuorumHealthProblem
        expr: |-
          max by (job, code, severity, fault) (
            (
              kuorum_health_findings{severity="critical"}
                or kuorum_health_findings{severity="warning", cause="", code!="FENCED_BROKERS"}
            ) > 0
            unless on (job, covered_by) label_replace(
              label_replace(ALERTS, "covered_by", "$1", "alertname", "(.+)"), "job", "$1", "job", "(.*)-partitions"
            )
          )
        for: 2m
        annotations:
          summary: Health reports {{ $labels.code }}, a fault of the {{ $labels.fault }}.
          description: "`kuorum status` names what is affected, and the remedy."
          runbook: "docs/health.md#{{ $labels.code | toLower }}"

      - alert: KuorumHealthNote
        expr: |-
          max by (job, code, fault) (
            kuorum_health_findings{severity="notice", cause=""} > 0
            unless on (job, covered_by) label_replace(
              label_replace(ALERTS, "covered_by", "$1", "alertname", "(.+)"), "job", "$1", "job", "(.*)-partitions"
            )
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Health notes {{ $labels.code }}, a fault of the {{ $labels.fault }}.
          description: "`kuorum status` names what is affected, and the remedy."
          runbook: "docs/health.md#{{ $labels.code | toLower }}"
