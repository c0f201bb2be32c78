# What deploy/tests/alerts.sh cannot bring about in a lab, and what must fire nothing in the times that the rules really have.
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
              summary: The service of member one:9000 of hovercraft panicked, and the member executes nothing more.
              description: >-
                If the others serve, restart this member. If they panicked as well, restart none: first `hovercraft-ctl snapshot save FILE
                --after-panic`, as docs/operations/operating.md says.
              docs: docs/operations/health.md, check service
      - eval_time: 6m
        alertname: HovercraftBodyLost
        exp_alerts:
          - exp_labels: {severity: critical, job: hovercraft, instance: 'two:9000'}
            exp_annotations:
              summary: Member two:9000 of hovercraft has stopped, for nobody has a request that its log names.
              description: >-
                See what `hovercraft-ctl health` says of the others before any is restarted. If only this one has stopped, restart it.
              docs: docs/operations/health.md, check bodies
      - eval_time: 7m
        alertname: HovercraftThreadStuck
        exp_alerts:
          - exp_labels: {severity: critical, job: hovercraft, instance: 'three:9000', thread: application-thread}
            exp_annotations:
              summary: The application-thread of member three:9000 of hovercraft is stuck or has ended.
              description: >-
                The member's log says what it was at. Restart it while the others have its state: `hovercraft-ctl health` says whether they do.
              docs: docs/operations/health.md, check application-thread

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
                An upgrade of hovercraft has stopped halfway: one:9000 runs 0.1.0; two:9000 runs 0.2.0; install the newest on all.
              description: >-
                Upgrade the members that are left, one after the other, each once `hovercraft-ctl health` says that all is well.
              docs: docs/operations/operating.md

  # Each is away for half a minute, and has no vote for another; the leader's place is empty for half a minute.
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
      # Whatever fired within the half hour would have left a trace.
      - expr: count_over_time(ALERTS{alertstate="firing"}[30m])
        eval_time: 30m
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="pending"}[30m]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HovercraftMemberNotBack"}', value: 3}
          - {labels: '{alertname="HovercraftMemberSilent"}', value: 3}
          - {labels: '{alertname="HovercraftNoLeader"}', value: 1}
          - {labels: '{alertname="HovercraftNoSpareMember"}', value: 1}

  - name: Of five members one may fail, and a second one leaves none to spare; a server without replication needs no leader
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

  - name: A disk fills and is slow, beside one that is well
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
              summary: The disk of member one:9000 of hovercraft is full, or will be.
              description: >-
                Make room on that file system, but remove nothing from the node's folder. Writes are refused while a majority is full.
              docs: docs/operations/health.md, check disk-room
      - {eval_time: 5m, alertname: HovercraftDiskSlow}
      - eval_time: 12m
        alertname: HovercraftDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: hovercraft, instance: 'one:9000'}
            exp_annotations:
              summary: The disk of member one:9000 of hovercraft is slow.
              description: >-
                See who else writes there, and what `dmesg` says. Give the folder a disk of its own.
              docs: docs/operations/health.md, check disk-speed

  - name: states differ, and a disk went back in time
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
