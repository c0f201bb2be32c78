# Tests the alerts that deploy/tests/alerts.sh cannot cause in a lab. Also tests, with the rules' real durations, that
# routine events fire no alert.
#   promtool test rules deploy/monitoring/alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - name: A service panics, a body is lost, a thread is stuck
    interval: 15s
    input_series:
      - series: 'hovercraft_service_serving{job="hovercraft", instance="one:9000"}'
        values: '1x20 0x100'
      - series: 'hovercraft_body_lost{job="hovercraft", instance="two:9000"}'
        values: '0x20 1x100'
      - series: 'hovercraft_thread_turn_age_seconds{job="hovercraft", instance="three:9000", thread="application-thread"}'
        values: '0.05x20 15+15x100'
    alert_rule_test:
      - {eval_time: 5m, alertname: HovercraftServiceEnded}
      - {eval_time: 5m, alertname: HovercraftBodyLost}
      - {eval_time: 6m, alertname: HovercraftThreadStuck}
      - eval_time: 6m
        alertname: HovercraftServiceEnded
        exp_alerts:
          - exp_labels: {severity: critical, job: hovercraft, instance: 'one:9000'}
            exp_annotations:
              summary: The service on member one:9000 of hovercraft panicked and has stopped executing requests.
              description: >-
                If the other members are serving, restart this one. If they panicked too, do not restart any. First run
                `hovercraft-ctl snapshot save FILE --after-panic` (docs/operations/recovery.md).
              docs: docs/reference/health.md, check service
      - eval_time: 6m
        alertname: HovercraftBodyLost
        exp_alerts:
          - exp_labels: {severity: critical, job: hovercraft, instance: 'two:9000'}
            exp_annotations:
              summary: >-
                Member two:9000 of hovercraft has stopped because no node has a request body that its log refers to.
              description: >-
                Check the other members with `hovercraft-ctl health` before you restart any. If only this member has
                stopped, restart it.
              docs: docs/reference/health.md, check bodies
      - eval_time: 7m
        alertname: HovercraftThreadStuck
        exp_alerts:
          - exp_labels: {severity: critical, job: hovercraft, instance: 'three:9000', thread: application-thread}
            exp_annotations:
              summary: The application-thread of member three:9000 of hovercraft is stuck or has exited.
              description: >-
                Read the member's log for the cause. Restart the member only while the others have its state.
                `hovercraft-ctl health` shows whether they do.
              docs: docs/reference/health.md, check application-thread

  - name: An upgrade stops halfway
    interval: 5m
    input_series:
      - series: 'hovercraft_build_info{job="hovercraft", instance="one:9000", version="0.1.0"}'
        values: '1x600'
      - series: 'hovercraft_build_info{job="hovercraft", instance="two:9000", version="0.1.0"}'
        values: '1x11 stale'
      - series: 'hovercraft_build_info{job="hovercraft", instance="two:9000", version="0.2.0"}'
        values: '_x12 1x600'
      - series: 'hovercraft_build_info{job="hovercraft-other", instance="three:9000", version="0.3.0"}'
        values: '1x600'
    alert_rule_test:
      - {eval_time: 24h, alertname: HovercraftReleasesDiffer}
      - eval_time: 26h
        alertname: HovercraftReleasesDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft}
            exp_annotations:
              summary: >-
                An upgrade of hovercraft is incomplete: one:9000 runs 0.1.0; two:9000 runs 0.2.0; install the newest
                release on all members.
              description: >-
                Upgrade the remaining members one at a time. Before each one, wait until `hovercraft-ctl health` reports
                a healthy cluster.
              docs: docs/operations/operating.md

  # Each member is down for 30 s and is not a voter for another 30 s. The cluster has no leader for 30 s.
  - name: Members are restarted one after the other
    interval: 15s
    input_series:
      - series: 'up{job="hovercraft", instance="one:9000"}'
        values: '1x20 0x1 1x100'
      - series: 'up{job="hovercraft", instance="two:9000"}'
        values: '1x25 0x1 1x95'
      - series: 'up{job="hovercraft", instance="three:9000"}'
        values: '1x30 0x1 1x90'
      - series: 'hovercraft_has_leader{job="hovercraft", instance="one:9000"}'
        values: '1x20 stale _ 0x1 1x30 0x1 1x69'
      - series: 'hovercraft_has_leader{job="hovercraft", instance="two:9000"}'
        values: '1x25 stale _ 0x1 1x25 0x1 1x69'
      - series: 'hovercraft_has_leader{job="hovercraft", instance="three:9000"}'
        values: '1x30 stale _ 0x1 1x20 0x1 1x69'
      - series: 'hovercraft_in_place{job="hovercraft", instance="one:9000"}'
        values: '1x20 stale _ 0x1 1x100'
      - series: 'hovercraft_in_place{job="hovercraft", instance="two:9000"}'
        values: '1x25 stale _ 0x1 1x95'
      - series: 'hovercraft_in_place{job="hovercraft", instance="three:9000"}'
        values: '1x30 stale _ 0x1 1x90'
      - series: 'hovercraft_service_serving{job="hovercraft", instance="one:9000"}'
        values: '1x120'
      - series: 'hovercraft_service_serving{job="hovercraft", instance="two:9000"}'
        values: '1x120'
      - series: 'hovercraft_service_serving{job="hovercraft", instance="three:9000"}'
        values: '1x120'
      - series: 'hovercraft_body_lost{job="hovercraft", instance="one:9000"}'
        values: '0x120'
      - series: 'hovercraft_body_lost{job="hovercraft", instance="two:9000"}'
        values: '0x120'
      - series: 'hovercraft_body_lost{job="hovercraft", instance="three:9000"}'
        values: '0x120'
    promql_expr_test:
      # This range includes any alert that fired during the test.
      - expr: count_over_time(ALERTS{alertstate="firing"}[30m])
        eval_time: 30m
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="pending"}[30m]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HovercraftMemberNotBack"}', value: 3}
          - {labels: '{alertname="HovercraftMemberSilent"}', value: 3}
          - {labels: '{alertname="HovercraftNoLeader"}', value: 1}
          - {labels: '{alertname="HovercraftNoSpareMember"}', value: 1}

  - name: Two failures leave five members without a spare, and an unreplicated server needs no leader
    interval: 15s
    input_series:
      - series: 'up{job="hovercraft-five", instance="one:9000"}'
        values: '1x20 0x100'
      - series: 'hovercraft_has_leader{job="hovercraft-five", instance="one:9000"}'
        values: '1x20 stale'
      - series: 'hovercraft_in_place{job="hovercraft-five", instance="one:9000"}'
        values: '1x20 stale'
      - series: 'hovercraft_service_serving{job="hovercraft-five", instance="one:9000"}'
        values: '1x20 stale'
      - series: 'hovercraft_body_lost{job="hovercraft-five", instance="one:9000"}'
        values: '0x20 stale'
      - series: 'up{job="hovercraft-five", instance="two:9000"}'
        values: '1x60 0x60'
      - series: 'hovercraft_has_leader{job="hovercraft-five", instance="two:9000"}'
        values: '1x60 stale'
      - series: 'hovercraft_in_place{job="hovercraft-five", instance="two:9000"}'
        values: '1x60 stale'
      - series: 'hovercraft_service_serving{job="hovercraft-five", instance="two:9000"}'
        values: '1x60 stale'
      - series: 'hovercraft_body_lost{job="hovercraft-five", instance="two:9000"}'
        values: '0x60 stale'
      - series: 'up{job="hovercraft-five", instance="three:9000"}'
        values: '1x120'
      - series: 'hovercraft_has_leader{job="hovercraft-five", instance="three:9000"}'
        values: '1x120'
      - series: 'hovercraft_in_place{job="hovercraft-five", instance="three:9000"}'
        values: '1x120'
      - series: 'hovercraft_service_serving{job="hovercraft-five", instance="three:9000"}'
        values: '1x120'
      - series: 'hovercraft_body_lost{job="hovercraft-five", instance="three:9000"}'
        values: '0x120'
      - series: 'up{job="hovercraft-five", instance="four:9000"}'
        values: '1x120'
      - series: 'hovercraft_has_leader{job="hovercraft-five", instance="four:9000"}'
        values: '1x120'
      - series: 'hovercraft_in_place{job="hovercraft-five", instance="four:9000"}'
        values: '1x120'
      - series: 'hovercraft_service_serving{job="hovercraft-five", instance="four:9000"}'
        values: '1x120'
      - series: 'hovercraft_body_lost{job="hovercraft-five", instance="four:9000"}'
        values: '0x120'
      - series: 'up{job="hovercraft-five", instance="five:9000"}'
        values: '1x120'
      - series: 'hovercraft_has_leader{job="hovercraft-five", instance="five:9000"}'
        values: '1x120'
      - series: 'hovercraft_in_place{job="hovercraft-five", instance="five:9000"}'
        values: '1x120'
      - series: 'hovercraft_service_serving{job="hovercraft-five", instance="five:9000"}'
        values: '1x120'
      - series: 'hovercraft_body_lost{job="hovercraft-five", instance="five:9000"}'
        values: '0x120'
      - series: 'hovercraft_has_leader{job="hovercraft-alone", instance="six:9000"}'
        values: '0x120'
      - series: 'hovercraft_in_place{job="hovercraft-alone", instance="six:9000"}'
        values: '1x120'
      - series: 'hovercraft_service_serving{job="hovercraft-alone", instance="six:9000"}'
        values: '1x120'
      - series: 'hovercraft_body_lost{job="hovercraft-alone", instance="six:9000"}'
        values: '0x120'
      - series: 'hovercraft_role{job="hovercraft-alone", instance="six:9000", role="alone"}'
        values: '1x120'
      - series: 'up{job="hovercraft-alone", instance="six:9000"}'
        values: '1x120'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - {labels: 'ALERTS{alertname="HovercraftMemberSilent", alertstate="firing", severity="warning", job="hovercraft-five", instance="one:9000"}', value: 1}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="HovercraftMemberSilent", job="hovercraft-five"}', value: 2}
          - {labels: '{alertname="HovercraftNoSpareMember", job="hovercraft-five"}', value: 1}

  - name: One disk fills up and is slow, and another is healthy
    interval: 15s
    input_series:
      - series: 'hovercraft_disk_free_bytes{job="hovercraft", instance="one:9000"}'
        values: '4000x20 2000x100'
      - series: 'hovercraft_disk_wanted_bytes{job="hovercraft", instance="one:9000"}'
        values: '1000x120'
      - series: 'hovercraft_disk_slow{job="hovercraft", instance="one:9000"}'
        values: '0x20 1x100'
      - series: 'hovercraft_disk_full{job="hovercraft", instance="two:9000"}'
        values: '0x120'
      - series: 'hovercraft_disk_slow{job="hovercraft", instance="two:9000"}'
        values: '0x20 1x4 0x96'
    alert_rule_test:
      - {eval_time: 5m, alertname: HovercraftDiskFilling}
      - eval_time: 12m
        alertname: HovercraftDiskFilling
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft, instance: 'one:9000'}
            exp_annotations:
              summary: The disk of member one:9000 of hovercraft is full or nearly full.
              description: >-
                Free space on that file system, but delete nothing in the node's data directory. The cluster refuses
                writes while a majority's disks are full.
              docs: docs/reference/health.md, check disk-room
      - {eval_time: 5m, alertname: HovercraftDiskSlow}
      - eval_time: 12m
        alertname: HovercraftDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft, instance: 'one:9000'}
            exp_annotations:
              summary: The disk of member one:9000 of hovercraft is slow.
              description: Look for other writers on that disk, and check `dmesg`. Give the data directory its own disk.
              docs: docs/reference/health.md, check disk-speed

  - name: States differ, and a disk was rolled back
    interval: 1m
    input_series:
      - series: 'hovercraft_states_differ{job="hovercraft", instance="one:9000"}'
        values: 0 0 1 1
      - series: 'hovercraft_states_differ{job="hovercraft", instance="two:9000"}'
        values: 0 0 1 1
      - series: 'hovercraft_events_total{job="hovercraft", instance="one:9000", event="rollbacks"}'
        values: 0 0 1 1
      - series: 'hovercraft_events_total{job="hovercraft", instance="two:9000", event="log_conflicts"}'
        values: 0 0 1 1
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="HovercraftStatesDiffer"}', value: 1}
          - {labels: '{alertname="HovercraftDiskWentBack"}', value: 2}

  - name: Snapshots that keep failing fire an alert, and a single failure does not
    interval: 1m
    input_series:
      - {series: 'hovercraft_snapshot_failing{job="hovercraft", instance="lasting"}', values: 0 1 1 1}
      - {series: 'hovercraft_snapshot_failing{job="hovercraft", instance="once"}', values: 0 0 0 1}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="HovercraftSnapshotFailing", instance="lasting"}', value: 1}

  - name: Observers that are down, cut off or stuck, beside a busy and an idle one
    interval: 30s
    input_series:
      - {series: 'up{job="observers", instance="down"}', values: '0x20'}
      - {series: 'hovercraft_observer_stalled{job="observers", instance="slow"}', values: '1x20'}
      - {series: 'hovercraft_observer_connected{job="observers", instance="cut"}', values: '0x20'}
      - {series: 'hovercraft_observer_lag_entries{job="observers", instance="stuck"}', values: 9x20}
      - {series: 'hovercraft_observer_applied_index{job="observers", instance="stuck"}', values: 9x20}
      - {series: 'hovercraft_observer_lag_entries{job="observers", instance="busy"}', values: 9x20}
      - {series: 'hovercraft_observer_applied_index{job="observers", instance="busy"}', values: 9+9x20}
      - {series: 'hovercraft_observer_lag_entries{job="observers", instance="idle"}', values: '0x20'}
      - {series: 'hovercraft_observer_applied_index{job="observers", instance="idle"}', values: 9x20}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{instance="down"}', value: 1}
          - {labels: '{instance="cut"}', value: 1}
          - {labels: '{instance="stuck"}', value: 1}
          - {labels: '{instance="slow"}', value: 1}

  - name: A missing observer across an election, beside a member that is cut off
    interval: 1m
    input_series:
      - {series: 'hovercraft_missing_observers{job="gone", instance="one"}', values: 1x8}
      - {series: 'hovercraft_has_leader{job="gone", instance="one"}', values: 1 1 1 1 1 0 1 1 1}
      - {series: 'hovercraft_missing_observers{job="cut", instance="one"}', values: 1x8}
      - {series: 'hovercraft_has_leader{job="cut", instance="one"}', values: '0x8'}
      - {series: 'hovercraft_missing_observers{job="cut", instance="two"}', values: '0x8'}
      - {series: 'hovercraft_has_leader{job="cut", instance="two"}', values: 1x8}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="HovercraftObserverMissing", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{job="gone"}', value: 1}

  - name: An observer that cannot retain its log, beside one that can
    interval: 1m
    input_series:
      - {series: 'hovercraft_observer_retention_failing{job="observers", instance="full"}', values: 1x8}
      - {series: 'hovercraft_observer_retention_failing{job="observers", instance="well"}', values: '0x8'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="HovercraftRetentionFailing", instance="full"}', value: 1}

  - name: Stalls that last or recur fire alerts, and a short one does not
    interval: 1m
    input_series:
      - {series: 'hovercraft_stalled{job="elections", instance="one", kind="commit"}', values: 1 0 1 0 1 0 1 0 1}
      - {series: 'hovercraft_stalled{job="elections", instance="two", kind="commit"}', values: 0 1 0 1 0 1 0 1 0}
      - {series: 'hovercraft_stalled{job="short", instance="one", kind="commit"}', values: 0 0 0 0 0 1 0 0 0}
      - {series: 'hovercraft_stalled{job="mute", instance="two", kind="uncounted"}', values: 1 1 1 1 1 1 0 0 0}
      - {series: 'hovercraft_stalled{job="mute", instance="two", kind="behind"}', values: 0 0 0 0 0 0 1 1 1}
      - {series: 'hovercraft_has_leader{job="mute", instance="two"}', values: 1x8}
      - {series: 'hovercraft_caught_up{job="mute", instance="two"}', values: 1x8}
      - {series: 'hovercraft_voters{job="mute", instance="one"}', values: 3x8}
      - {series: 'hovercraft_voters_counted{job="mute", instance="one"}', values: 2x8}
      - {series: 'hovercraft_tolerated_failures{job="mute", instance="one"}', values: '0x8'}
      - {series: 'hovercraft_voters{job="pair", instance="one"}', values: 2x8}
      - {series: 'hovercraft_voters_counted{job="pair", instance="one"}', values: 2x8}
      - {series: 'hovercraft_tolerated_failures{job="pair", instance="one"}', values: '0x8'}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="HovercraftStalled", job="elections"}', value: 1}
          - {labels: '{alertname="HovercraftMemberStalled", job="mute"}', value: 1}
          - {labels: '{alertname="HovercraftNoSpareMember", job="mute"}', value: 1}

  - name: A bypass of the middlebox is reported to one node, and then to another
    interval: 1m
    input_series:
      - series: 'hovercraft_middlebox_bypassed{job="hovercraft", instance="one:9000"}'
        values: '0 1 1 1 0x6'
      - series: 'hovercraft_middlebox_bypassed{job="hovercraft", instance="two:9000"}'
        values: '0 0 0 0 1x6'
    alert_rule_test:
      - {eval_time: 4m, alertname: HovercraftMiddleboxBypassed}
      - eval_time: 7m
        alertname: HovercraftMiddleboxBypassed
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft}
            exp_annotations:
              summary: Clients of hovercraft bypass its middlebox.
              description: >-
                Check that the switch runs, and that the network passes its packets. For a P4 switch, write its tables
                with `hovercraft-ctl switch`.
              docs: docs/reference/health.md, check middlebox

  - name: An aggregator fails for two minutes, and later for good
    interval: 1m
    input_series:
      - series: 'hovercraft_aggregator_failing{job="hovercraft", instance="one:9000"}'
        values: '0 1 1 0 0 0 0 1x10'
    alert_rule_test:
      - {eval_time: 10m, alertname: HovercraftAggregatorFailing}
      - eval_time: 13m
        alertname: HovercraftAggregatorFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft, instance: 'one:9000'}
            exp_annotations:
              summary: The leader one:9000 of hovercraft replicates without its aggregator.
              description: >-
                Check that the switch runs, and that all members reach it. For a P4 switch, write its tables with
                `hovercraft-ctl switch`.
              docs: docs/reference/health.md, check aggregator

  - name: A NIC and a client fail briefly, and later for good. A certificate nears its expiry
    interval: 1m
    input_series:
      - series: 'hovercraft_link_up{job="hovercraft", instance="one:9000"}'
        values: '1 0 1x8 0x20'
      - series: 'hovercraft_bond_members_down{job="hovercraft", instance="one:9000"}'
        values: '0 1 0x8 1x20'
      - series: 'hovercraft_nic_queues_stalled{job="hovercraft", instance="one:9000"}'
        values: '0 1 0x8 1x20'
      - series: 'hovercraft_packets_refused_total{job="hovercraft", instance="one:9000", reason="client_key"}'
        values: '0 50x9 60+10x20'
      - series: 'hovercraft_certificate_expiry_timestamp_seconds{job="hovercraft", instance="one:9000"}'
        values: '1210200x30'
    alert_rule_test:
      - {eval_time: 90s, alertname: HovercraftLinkDown}
      - eval_time: 20m
        alertname: HovercraftLinkDown
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft, instance: 'one:9000'}
            exp_annotations:
              summary: The NIC of member one:9000 of hovercraft has no link, or was removed or reset.
              description: >-
                Check the cable, the transceiver and the switch port. The node uses the NIC again when it returns.
              docs: docs/reference/health.md, check link
      - {eval_time: 90s, alertname: HovercraftBondDegraded}
      - eval_time: 20m
        alertname: HovercraftBondDegraded
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft, instance: 'one:9000'}
            exp_annotations:
              summary: The bond of member one:9000 of hovercraft has lost a link.
              description: Check the cable and the switch port of each NIC in the bond, before its last link fails too.
              docs: docs/operations/nics.md
      - {eval_time: 90s, alertname: HovercraftNicQueueStalled}
      - eval_time: 20m
        alertname: HovercraftNicQueueStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft, instance: 'one:9000'}
            exp_annotations:
              summary: A NIC queue of member one:9000 of hovercraft sends or receives nothing.
              description: Run `hovercraft-ctl health`, which names the queue and the setting to try.
              docs: docs/reference/health.md, check nic-queue
      - {eval_time: 9m, alertname: HovercraftClientsRefused}
      - eval_time: 20m
        alertname: HovercraftClientsRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft}
            exp_annotations:
              summary: The members of hovercraft keep refusing clients that they cannot authenticate.
              description: >-
                The label `reason` of hovercraft_packets_refused_total gives the cause. Give each client the current
                cluster.ron, and a key that `hovercraft-ctl clients list` shows. If all clients fail, run
                `hovercraft-ctl health`.
              docs: docs/operations/security.md
      - {eval_time: 9m, alertname: HovercraftCertificateExpiring}
      - eval_time: 20m
        alertname: HovercraftCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft, instance: 'one:9000'}
            exp_annotations:
              summary: The certificate of one:9000 of hovercraft has expired, or expires within 14 days.
              description: Replace the files of `admin_tls`, and run `hovercraft-ctl reload`. An observer needs SIGHUP.
              docs: docs/operations/admin-tls.md

  - name: One store runs out of keys, and another out of bytes
    interval: 1m
    input_series:
      - series: 'hovercraft_service_keys{job="small", instance="one:9000"}'
        values: '79x10 80x20'
      - series: 'hovercraft_service_capacity_keys{job="small", instance="one:9000"}'
        values: '100x31'
      - series: 'hovercraft_service_bytes{job="large", instance="one:9000"}'
        values: '79x10 100x20'
      - series: 'hovercraft_service_capacity_bytes{job="large", instance="one:9000"}'
        values: '100x31'
    alert_rule_test:
      - {eval_time: 10m, alertname: HovercraftStoreFilling}
      - eval_time: 20m
        alertname: HovercraftStoreFilling
        exp_alerts:
          - exp_labels: {severity: warning, job: small}
            exp_annotations:
              summary: The store of small uses 80% of its capacity.
              description: A write that would exceed it fails. Delete keys, or move some to another cluster.
              docs: docs/reference/health.md, check capacity
          - exp_labels: {severity: warning, job: large}
            exp_annotations:
              summary: The store of large uses 100% of its capacity.
              description: A write that would exceed it fails. Delete keys, or move some to another cluster.
              docs: docs/reference/health.md, check capacity
