# Prometheus alert rules for the nodes' /metrics. Give each cluster its own job, with a name that begins with
# `hovercraft`. Its targets must be the admin addresses of all members, because the rules count them.
#
# Rate windows are shorter than `for`, so a single burst fires no alert. The annotation `docs` names a page with
# details, and the matching check of `hovercraft-ctl health`. deploy/tests/alerts.sh tests that each alert fires.
groups:
  - name: hovercraft
    rules:
      - alert: HovercraftNoLeader
        # An unreplicated group has no leader. Its role is `alone`.
        expr: |
          max by (job) (hovercraft_has_leader or hovercraft_role{role="alone"}) == 0
          or
          max by (job) (up{job=~"hovercraft.*"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.job }} has no leader or no reachable member, and cannot serve clients.
          description: >-
            A majority of the voters must be running and able to reach each other. `hovercraft-ctl health` lists the
            missing members. Do not restart a running member, because its memory may hold the only copy of your data.
          docs: docs/reference/health.md, check leader

      - alert: HovercraftStalled
        # The window bridges the elections that a stall can cause.
        expr: max by (job) (max_over_time(hovercraft_stalled{kind="commit"}[2m])) == 1
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: The leader of {{ $labels.job }} has pending requests, and commits nothing.
          description: Run `hovercraft-ctl health`. Check the voters' disks, and the network between them.
          docs: docs/reference/health.md, check stall

      - alert: HovercraftMemberStalled
        # HovercraftMemberNotBack covers a member that has no leader, or is still catching up after its start.
        expr: |
          max by (job, instance) (hovercraft_stalled{kind!="commit"}) == 1
          and on (job, instance) (hovercraft_has_leader == 1 and hovercraft_caught_up == 1)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} runs, but does not count towards a majority.
          description: Stop no other member. Check its disk, and the network between it and the leader.
          docs: docs/reference/health.md, check counted

      - alert: HovercraftNoSpareMember
        # A cluster of one or two members never has a spare, so it is excluded. The leader's count comes first. The
        # members' own reports add stopped services, and leaders of earlier releases.
        expr: |
          max by (job) (hovercraft_voters_counted and hovercraft_tolerated_failures == 0 and hovercraft_voters > 2)
          or
          count by (job) (
            hovercraft_in_place == 1 and hovercraft_has_leader == 1 and hovercraft_service_serving == 1 and hovercraft_body_lost == 0
          )
          <= 1 + (count by (job) (up{job=~"hovercraft.*"}) > 2) / 2
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: >-
            Only {{ $value }} members of {{ $labels.job }} are serving. One more failure stops the cluster and may lose
            data.
          description: >-
            Start or replace the missing members (docs/operations/operating.md), and save a backup meanwhile. Do not
            stop another member until `hovercraft-ctl health` reports a healthy cluster.
          docs: docs/reference/health.md, check quorum

      - alert: HovercraftMemberSilent
        expr: up{job=~"hovercraft.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} is unreachable.
          description: >-
            Start the node, and it rejoins automatically. If its machine is lost, use `hovercraft-ctl members replace`.
            If the member was removed or replaced, remove it from the Prometheus targets.
          docs: docs/reference/health.md, check answers

      - alert: HovercraftMemberNotBack
        # HovercraftNoLeader covers a cluster that has no leader at all.
        expr: |
          (hovercraft_in_place == 0 or hovercraft_has_leader == 0 or hovercraft_caught_up == 0)
          and on (job) max by (job) (hovercraft_has_leader) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} is running but has not rejoined the cluster.
          description: >-
            The node is not a voter, knows no leader, or has not caught up. Its `/readyz?verbose` shows which. Check its
            network and its log. If it was removed from the cluster, stop it.
          docs: docs/reference/health.md, check member

      - alert: HovercraftMemberLags
        # An unreachable member also lags, but HovercraftMemberSilent covers it.
        expr: |
          hovercraft_peer_lag_entries > 10000
          unless on (job) up{job=~"hovercraft.*"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            Member {{ $labels.peer }} of {{ $labels.job }} is {{ $value }} entries behind its leader
            {{ $labels.instance }}.
          description: >-
            Check the member's machine and network. `hovercraft-ctl top` shows whether it is catching up. If the log
            keeps wrapping around before a snapshot arrives, reduce the load until the member has caught up. Only then
            restart nodes with a larger `resources.log_entries`.
          docs: docs/reference/health.md, check lag

      - alert: HovercraftServiceEnded
        expr: hovercraft_service_serving == 0
        labels:
          severity: critical
        annotations:
          summary: >-
            The service on member {{ $labels.instance }} of {{ $labels.job }} panicked and has stopped executing
            requests.
          description: >-
            If the other members are serving, restart this one. If they panicked too, do not restart any. First run
            `hovercraft-ctl snapshot save FILE --after-panic` (docs/operations/recovery.md).
          docs: docs/reference/health.md, check service

      - alert: HovercraftStatesDiffer
        expr: max by (job) (hovercraft_states_differ) == 1
        labels:
          severity: critical
        annotations:
          summary: The members of {{ $labels.job }} have diverged states.
          description: Run `hovercraft-ctl health`, which names the members and the remedy.
          docs: docs/reference/health.md, check states

      - alert: HovercraftDiskWentBack
        expr: |
          hovercraft_events_total{event="log_conflicts"} > 0
          or increase(hovercraft_events_total{event="rollbacks"}[15m]) > 0
        labels:
          severity: critical
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} has detected that a member's disk was rolled back.
          description: Run `hovercraft-ctl health` and read its advice before you remove any data directory.
          docs: docs/reference/health.md, check history

      - alert: HovercraftSnapshotFailing
        expr: hovercraft_snapshot_failing == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The service on {{ $labels.instance }} of {{ $labels.job }} cannot write or restore its snapshots.
          description: >-
            Keep all data directories, and restart no node in memory mode. Find the cause in the node's log
            (docs/reference/snapshots.md).
          docs: docs/reference/health.md, check snapshot

      - alert: HovercraftBodyLost
        expr: hovercraft_body_lost == 1
        labels:
          severity: critical
        annotations:
          summary: >-
            Member {{ $labels.instance }} of {{ $labels.job }} has stopped because no node has a request body that its
            log refers to.
          description: >-
            Check the other members with `hovercraft-ctl health` before you restart any. If only this member has
            stopped, restart it.
          docs: docs/reference/health.md, check bodies

      - alert: HovercraftThreadStuck
        expr: hovercraft_thread_turn_age_seconds > 10
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            The {{ $labels.thread }} of member {{ $labels.instance }} of {{ $labels.job }} is stuck or has exited.
          description: >-
            Read the member's log for the cause. Restart the member only while the others have its state.
            `hovercraft-ctl health` shows whether they do.
          docs: docs/reference/health.md, check application-thread

      - alert: HovercraftRequestsRefused
        # A leader silently drops requests that it cannot order in time. Drops on a follower do not count, because the
        # leader may still order those requests.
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
          summary: >-
            {{ $labels.job }} is overloaded, and refuses or drops {{ $value | humanize }} requests/s.
          description: >-
            Reduce the load, or make the service faster. hovercraft_apply_duration_seconds shows the execution time per
            request. Larger `resources` help only with bursts.
          docs: docs/reference/health.md, check room

      - alert: HovercraftLogFull
        expr: hovercraft_overloaded == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} has too large a backlog, and refuses new requests.
          description: >-
            If it is the leader, reduce the load or make the service faster. Larger `resources` help only with bursts.
            If only a follower is affected, its machine is slower than the others.
          docs: docs/reference/health.md, check room

      - alert: HovercraftSessionsFull
        expr: sum by (job) (rate(hovercraft_nack_total{reason="above_window"}[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.job }} has reached its session limit, and refuses new clients.
          description: >-
            Close unneeded clients, or raise `limits.sessions_max` with `hovercraft-ctl limits apply`. Sessions of
            killed clients expire after `limits.session_expiry`. If few sessions are open, a custom client has more
            requests in flight than `limits.session_window` allows.
          docs: docs/reference/health.md, check sessions

      - alert: HovercraftStoreFilling
        expr: |
          max by (job) (hovercraft_service_keys / hovercraft_service_capacity_keys) >= 0.8
          or max by (job) (hovercraft_service_bytes / hovercraft_service_capacity_bytes) >= 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The store of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its capacity.
          description: A write that would exceed it fails. Delete keys, or move some to another cluster.
          docs: docs/reference/health.md, check capacity

      - alert: HovercraftPacketsLost
        # Packets are lost in the kernel's buffers or in the network. Network loss makes a member fetch requests from
        # other nodes. Three other causes of fetches are excluded: mode raft, an overloaded member that dropped the
        # requests itself, and filtered packets (HovercraftPacketsFiltered).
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
          summary: Member {{ $labels.instance }} of {{ $labels.job }} loses more than 2 % of its packets.
          description: >-
            If hovercraft_packets_dropped_total is rising, the member's socket buffers overflow.
            `resources.receive_buffer` sets their size, and `hovercraft-node doctor` shows what the machine allows.
            Otherwise the network is losing the packets.
          docs: docs/operations/networks.md

      - alert: HovercraftPacketsFiltered
        expr: hovercraft_deaf == 1 or hovercraft_narrow == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} of {{ $labels.job }} receives no client multicast, or no long packets.
          description: >-
            `hovercraft-ctl health` shows which. Multicast needs an IGMP querier or disabled snooping, and open
            firewalls. A path that drops long packets needs a larger link MTU, or `mtu` in every cluster.ron. Read
            networks.md before you restart a node.
          docs: docs/operations/networks.md

      - alert: HovercraftLinkDown
        expr: hovercraft_link_up == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The NIC of member {{ $labels.instance }} of {{ $labels.job }} has no link, or was removed or reset.
          description: >-
            Check the cable, the transceiver and the switch port. The node uses the NIC again when it returns.
          docs: docs/reference/health.md, check link

      - alert: HovercraftBondDegraded
        expr: hovercraft_bond_members_down > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The bond of member {{ $labels.instance }} of {{ $labels.job }} has lost a link.
          description: Check the cable and the switch port of each NIC in the bond, before its last link fails too.
          docs: docs/operations/nics.md

      - alert: HovercraftNicQueueStalled
        expr: hovercraft_nic_queues_stalled > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A NIC queue of member {{ $labels.instance }} of {{ $labels.job }} sends or receives nothing.
          description: Run `hovercraft-ctl health`, which names the queue and the setting to try.
          docs: docs/reference/health.md, check nic-queue

      - alert: HovercraftClientsRefused
        expr: |
          sum by (job) (rate(hovercraft_packets_refused_total{
            reason=~"no_client_key|client_key|client_not_encrypted|sealed_access_list|needs_upgrade"
          }[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The members of {{ $labels.job }} keep refusing clients that they cannot authenticate.
          description: >-
            The label `reason` of hovercraft_packets_refused_total gives the cause. Give each client the current
            cluster.ron, and a key that `hovercraft-ctl clients list` shows. If all clients fail, run `hovercraft-ctl
            health`.
          docs: docs/operations/security.md

      - alert: HovercraftCertificateExpiring
        expr: hovercraft_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            The certificate of {{ $labels.instance }} of {{ $labels.job }} has expired, or expires within 14 days.
          description: Replace the files of `admin_tls`, and run `hovercraft-ctl reload`. An observer needs SIGHUP.
          docs: docs/operations/admin-tls.md

      - alert: HovercraftKeysDiffer
        expr: |
          rate(hovercraft_packets_refused_total{reason="mac"}[2m]) > 1
          or
          hovercraft_events_total{event="hash_key_sealed"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            Member {{ $labels.instance }} of {{ $labels.job }} receives messages under a cluster key that it does not
            have.
          description: >-
            `hovercraft-ctl health` names the member whose key differs. Install the same `key_file` on every machine,
            and run `hovercraft-ctl reload`.
          docs: docs/reference/health.md, check key

      - alert: HovercraftReleasesDiffer
        expr: count by (job) (count by (job, version) (hovercraft_build_info)) > 1
        for: 1d
        labels:
          severity: warning
        annotations:
          summary: >-
            An upgrade of {{ $labels.job }} is incomplete:
            {{- range printf "hovercraft_build_info{job=%q}" $labels.job | query }} {{ .Labels.instance }} runs {{ .Labels.version }};{{ end }}
            install the newest release on all members.
          description: >-
            Upgrade the remaining members one at a time. Before each one, wait until `hovercraft-ctl health` reports a
            healthy cluster.
          docs: docs/operations/operating.md

      - alert: HovercraftDiskFilling
        expr: hovercraft_disk_full > 0 or hovercraft_disk_free_bytes < 3 * hovercraft_disk_wanted_bytes
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The disk of member {{ $labels.instance }} of {{ $labels.job }} is full or nearly full.
          description: >-
            Free space on that file system, but delete nothing in the node's data directory. The cluster refuses writes
            while a majority's disks are full.
          docs: docs/reference/health.md, check disk-room

      - alert: HovercraftDiskSlow
        expr: hovercraft_disk_slow > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The disk of member {{ $labels.instance }} of {{ $labels.job }} is slow.
          description: Look for other writers on that disk, and check `dmesg`. Give the data directory its own disk.
          docs: docs/reference/health.md, check disk-speed

      - alert: HovercraftAggregatorFailing
        expr: hovercraft_aggregator_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader {{ $labels.instance }} of {{ $labels.job }} replicates without its aggregator.
          description: >-
            Check that the switch runs, and that all members reach it. For a P4 switch, write its tables with
            `hovercraft-ctl switch`.
          docs: docs/reference/health.md, check aggregator

      - alert: HovercraftMiddleboxBypassed
        expr: max by (job) (hovercraft_middlebox_bypassed) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Clients of {{ $labels.job }} bypass its middlebox.
          description: >-
            Check that the switch runs, and that the network passes its packets. For a P4 switch, write its tables with
            `hovercraft-ctl switch`.
          docs: docs/reference/health.md, check middlebox

      - alert: HovercraftObserverStale
        # Observers have their own job, with a name that begins with `observer`.
        expr: |
          up{job=~"observer.*"} == 0
          or hovercraft_observer_connected == 0
          or hovercraft_observer_stopped == 1
          or hovercraft_observer_stalled == 1
          or (hovercraft_observer_lag_entries > 0 and changes(hovercraft_observer_applied_index[2m]) == 0)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Observer {{ $labels.instance }} does not follow its cluster.
          description: Its state and its backups are out of date. Read `problem` and `stopped` in its /status.
          docs: docs/reference/health.md, check observer

      - alert: HovercraftObserverMissing
        # A member that is cut off hears no observer. The window bridges elections.
        expr: max by (job) (hovercraft_missing_observers and max_over_time(hovercraft_has_leader[2m]) == 1) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: An observer of {{ $labels.job }} is stopped or cut off, or the members refuse its key.
          description: >-
            `hovercraft-ctl health` names it. If it is no longer needed, run `hovercraft-ctl observers remove`.
          docs: docs/reference/health.md, check observer-missing

      - alert: HovercraftRetentionFailing
        expr: hovercraft_observer_retention_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Observer {{ $labels.instance }} retains less of its log than --retain-log asks for.
          description: Its disk is short of space, or has failed. Read `retained_log` in its /status.
          docs: docs/operations/observers.md
