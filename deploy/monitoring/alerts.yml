# Alert rules for Prometheus on what nodes say at /metrics. Each cluster is a job of its own, whose name begins with `hovercraft`, and whose
# targets are the admin addresses of all members: how many there are is counted by them.
#
# Rates are taken over less time than `for` lasts, so that one burst fires nothing. `docs` names the page that says more, and the check by
# which `hovercraft-ctl health` calls the same trouble. deploy/tests/alerts.sh sees each of them fire.
groups:
  - name: hovercraft
    rules:
      - alert: HovercraftNoLeader
        # Of a group without replication nobody leads.
        expr: |
          max by (job) (hovercraft_has_leader or hovercraft_role{role="alone"}) == 0
          or
          max by (job) (up{job=~"hovercraft.*"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Nobody leads {{ $labels.job }}, or none of its members answers, and clients get no answers.
          description: >-
            A majority of the voters must run and reach each other. `hovercraft-ctl health` names who is missing. Restart no member that still
            runs: its memory has your data.
          docs: docs/operations/health.md, check leader

      - alert: HovercraftNoSpareMember
        # With two members or one there is never one to spare.
        expr: |
          count by (job) (
            hovercraft_in_place == 1 and hovercraft_has_leader == 1 and hovercraft_service_serving == 1 and hovercraft_body_lost == 0
          )
          <= 1 + (count by (job) (up{job=~"hovercraft.*"}) > 2) / 2
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Only {{ $value }} members of {{ $labels.job }} serve, and one more failure stops the cluster and may lose its data.
          description: >-
            Start the missing members, or replace them (docs/operations/operating.md). Stop no other until `hovercraft-ctl health` says that all is well,
            and save a snapshot meanwhile.
          docs: docs/operations/health.md, check quorum

      - alert: HovercraftMemberSilent
        expr: up{job=~"hovercraft.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} does not answer.
          description: >-
            Start it; it comes back by itself. If its machine is lost, `hovercraft-ctl members replace` gives its number to another. If it was
            removed or replaced, take it out of Prometheus' targets.
          docs: docs/operations/health.md, check answers

      - alert: HovercraftMemberNotBack
        # While nobody leads at all, that is the trouble.
        expr: |
          (hovercraft_in_place == 0 or hovercraft_has_leader == 0 or hovercraft_caught_up == 0)
          and on (job) max by (job) (hovercraft_has_leader) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} runs and takes no part in the cluster.
          description: >-
            It has no vote, hears no leader, or has yet to get what the others have; `/readyz?verbose` of that address says which. Look at its
            network and its log. If it was removed, stop it.
          docs: docs/operations/health.md, check member

      - alert: HovercraftMemberLags
        # Who is silent lags, too, and has an alert of its own.
        expr: |
          hovercraft_peer_lag_entries > 10000
          unless on (job) up{job=~"hovercraft.*"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.peer }} of {{ $labels.job }} is {{ $value }} entries behind its leader {{ $labels.instance }}.
          description: >-
            Look at its machine and its network; `hovercraft-ctl top` shows whether it catches up. If snapshots reach it too late again and
            again, send less until it is back. Only then restart nodes with a larger `resources.log_entries`.
          docs: docs/operations/health.md, check lag

      - alert: HovercraftServiceEnded
        expr: hovercraft_service_serving == 0
        labels:
          severity: critical
        annotations:
          summary: The service of member {{ $labels.instance }} of {{ $labels.job }} panicked, and the member executes nothing more.
          description: >-
            If the others serve, restart this member. If they panicked as well, restart none: first `hovercraft-ctl snapshot save FILE
            --after-panic`, as docs/operations/operating.md says.
          docs: docs/operations/health.md, check service

      - alert: HovercraftStatesDiffer
        expr: max by (job) (hovercraft_states_differ) == 1
        labels:
          severity: critical
        annotations:
          summary: The states of the members of {{ $labels.job }} differ.
          description: "`hovercraft-ctl health` names the members and the remedy."
          docs: docs/operations/health.md, check states

      - alert: HovercraftDiskWentBack
        expr: |
          hovercraft_events_total{event="log_conflicts"} > 0
          or increase(hovercraft_events_total{event="rollbacks"}[15m]) > 0
        labels:
          severity: critical
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} has noticed that a member's disk went back in time.
          description: Remove no data directory before you have read what `hovercraft-ctl health` says.
          docs: docs/operations/health.md, check history

      - alert: HovercraftBodyLost
        expr: hovercraft_body_lost == 1
        labels:
          severity: critical
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} has stopped, for nobody has a request that its log names.
          description: >-
            See what `hovercraft-ctl health` says of the others before any is restarted. If only this one has stopped, restart it.
          docs: docs/operations/health.md, check bodies

      - alert: HovercraftThreadStuck
        expr: hovercraft_thread_turn_age_seconds > 10
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The {{ $labels.thread }} of member {{ $labels.instance }} of {{ $labels.job }} is stuck or has ended.
          description: >-
            The member's log says what it was at. Restart it while the others have its state: `hovercraft-ctl health` says whether they do.
          docs: docs/operations/health.md, check application-thread

      - alert: HovercraftRequestsRefused
        # What a leader cannot order in time it lets go without a word. What a follower lets go may be ordered all the same.
        expr: |
          sum by (job) (rate(hovercraft_nack_total{reason="overload"}[2m]))
            + sum by (job) (
                rate(hovercraft_unordered_expired_total[2m]) + rate(hovercraft_unordered_dropped_total[2m])
                and on (job, instance) hovercraft_role{role=~"leader|alone"} == 1
              )
          > 0.01 * sum by (job) (rate(hovercraft_proposals_ordered_total[2m]))
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} is overloaded: it refuses or drops {{ $value | humanize }} requests a second."
          description: >-
            Send less, or make the service faster: hovercraft_apply_duration_seconds is what one execution takes. More of `resources` helps
            against peaks only.
          docs: docs/operations/health.md, check room

      - alert: HovercraftLogFull
        expr: hovercraft_overloaded == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} has more requests to execute than it can serve, and refuses new ones.
          description: >-
            If it is the leader, send less, or make the service faster. More of `resources` helps against peaks only. If it is a follower
            alone, its machine is slower than the others.
          docs: docs/operations/health.md, check room

      - alert: HovercraftSessionsFull
        expr: sum by (job) (rate(hovercraft_nack_total{reason="above_window"}[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} refuses new clients: as many sessions are open as may be."
          description: >-
            Close clients that are not needed; sessions of killed ones end after `limits.session_expiry`. A cluster that is born anew takes
            `limits.sessions_max` from its file. If few are open, a client of your own sends more at a time than `limits.session_window`.
          docs: docs/operations/health.md, check sessions

      - alert: HovercraftPacketsLost
        # In the kernel's buffers, or on the way: then the member asks others for requests. In mode raft it always does, an overloaded one asks for
        # those that it let go itself, and a filter has an alert of its own.
        expr: |
          sum by (job, instance) (rate(hovercraft_packets_dropped_total[2m]))
            > 0.02 * sum by (job, instance) (rate(hovercraft_packets_received_total[2m]))
          or
          rate(hovercraft_recovery_requests_total[2m]) > 0.02 * rate(hovercraft_request_packets_total[2m])
            and on (job, instance) hovercraft_node_info{mode!="raft"}
            unless on (job, instance) (
              rate(hovercraft_unordered_expired_total[2m]) > 0 or hovercraft_deaf == 1 or hovercraft_narrow == 1
            )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} loses more than two packets in a hundred.
          description: >-
            If hovercraft_packets_dropped_total grows, the member is too slow for its buffers: `hovercraft-node doctor` says what the machine
            allows, `resources.receive_buffer` is what it takes. Otherwise the network loses them.
          docs: docs/operations/networks.md

      - alert: HovercraftPacketsFiltered
        expr: hovercraft_deaf == 1 or hovercraft_narrow == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Clients' multicast, or every long packet, fails to reach member {{ $labels.instance }} of {{ $labels.job }}.
          description: >-
            `hovercraft-ctl health` says which. Multicast takes a querier or no snooping at the switches, and open firewalls; a path that drops
            long packets takes `mtu` in every cluster.ron.
          docs: docs/operations/networks.md

      - alert: HovercraftKeysDiffer
        expr: |
          rate(hovercraft_packets_refused_total{reason="mac"}[2m]) > 1
          or
          hovercraft_events_total{event="hash_key_sealed"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} gets messages under a cluster key that it does not have.
          description: >-
            `hovercraft-ctl health` names the member whose key differs. Put the same `key_file` on every machine, then `hovercraft-ctl reload`.
          docs: docs/operations/health.md, check key

      - alert: HovercraftReleasesDiffer
        expr: count by (job) (count by (job, version) (hovercraft_build_info)) > 1
        for: 1d
        labels:
          severity: warning
        annotations:
          summary: >-
            An upgrade of {{ $labels.job }} has stopped halfway:
            {{- range printf "hovercraft_build_info{job=%q}" $labels.job | query }} {{ .Labels.instance }} runs {{ .Labels.version }};{{ end }}
            install the newest on all.
          description: >-
            Upgrade the members that are left, one after the other, each once `hovercraft-ctl health` says that all is well.
          docs: docs/operations/operating.md

      - alert: HovercraftDiskFilling
        expr: hovercraft_disk_full > 0 or hovercraft_disk_free_bytes < 3 * hovercraft_disk_wanted_bytes
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The disk of member {{ $labels.instance }} of {{ $labels.job }} is full, or will be.
          description: >-
            Make room on that file system, but remove nothing from the node's folder. Writes are refused while a majority is full.
          docs: docs/operations/health.md, check disk-room

      - alert: HovercraftDiskSlow
        expr: hovercraft_disk_slow > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The disk of member {{ $labels.instance }} of {{ $labels.job }} is slow.
          description: >-
            See who else writes there, and what `dmesg` says. Give the folder a disk of its own.
          docs: docs/operations/health.md, check disk-speed
