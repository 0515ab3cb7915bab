# Alerts for Prometheus. They expect the operations ports of one cluster in the job `twostep`,
# and its gateways in the job `twostep-gateway`.
groups:
  - name: twostep
    rules:
      - alert: TwostepNodeDown
        expr: up{job="twostep"} == 0 or twostep_responsive == 0 or max_over_time(twostep_ready[15m]) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down, stuck, or has stayed unready."
          runbook: docs/runbook.md#node-down
      - alert: TwostepRestarting
        expr: resets(twostep_uptime_seconds[15m]) > 2 or resets(twostep_gateway_cpu_seconds_total[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 15 minutes."
          runbook: docs/runbook.md#process-keeps-restarting
      - alert: TwostepCannotAppend
        # Other alerts name most causes, and sooner. This one covers them all.
        expr: sum by (job) (twostep_can_append == bool 0) > quantile by (job) (0.5, twostep_tolerated_faults)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster cannot append."
          runbook: docs/runbook.md#appends-fail
      - alert: TwostepNoQuorum
        # It takes f+1 nodes to say that the cluster orders, because f may lie.
        expr: >-
          sum by (job) (twostep_orders == bool 1) <= quantile by (job) (0.5, twostep_tolerated_faults)
          or absent(twostep_orders)
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no quorum, and accepts no writes."
          runbook: docs/runbook.md#more-than-f-nodes-down
      - alert: TwostepDiskFull
        expr: twostep_journal_low_space == 1 or twostep_journal_writable == 0 or twostep_order_writable == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, almost full, or failing."
          runbook: docs/runbook.md#disk-full
      - alert: TwostepDiskNearlyFull
        # The forecast below cannot foresee a burst.
        expr: >-
          twostep_disk_free_bytes < 0.1 * twostep_disk_size_bytes
          or twostep_disk_free_bytes > 0 < twostep_disk_reserve_bytes + 256 * 1024 * 1024
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B free."
          runbook: docs/runbook.md#disk-full
      - alert: TwostepDiskFilling
        # The forecast follows the lows of the free space, so a steady retention predicts nothing.
        expr: twostep_disk_lasts_seconds > 0 < 6 * 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}."
          runbook: docs/runbook.md#all-disks-fill
      - alert: TwostepNoSpace
        expr: twostep_gate_shut == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} accepts no appends, because too few disks have free space."
          runbook: docs/runbook.md#all-disks-fill
      - alert: TwostepWastefulClient
        expr: twostep_rationed_clients > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} throttles a client whose requests fill the order and execute nothing."
          runbook: docs/runbook.md#wasteful-client
      - alert: TwostepDiskLost
        # A node may rejoin between two scrapes. If no old journal explains that, it had lost its disk.
        expr: >-
          twostep_lost_disk == 1
          or (twostep_uptime_seconds < 900
          and ignoring (event) twostep_disk_events_total{event="rejoined"} > ignoring (event) twostep_disk_events_total{event="old_journal"})
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started without its journal."
          runbook: docs/runbook.md#disk-lost
      - alert: TwostepFewCopies
        # One more fault could make decrees unreadable, or a repair does not end.
        expr: >-
          twostep_order_copies <= twostep_tolerated_faults + 1 and twostep_order_lacking_decrees > 0
          or twostep_order_lost_decrees > 0
          or min_over_time(twostep_order_lacking_decrees[15m]) > 0
          or increase(twostep_scrub_damage_found_total[15m]) > 0
          or twostep_damaged_files > 0
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is missing decrees, or has found corruption."
          runbook: docs/runbook.md#too-few-copies
      - alert: TwostepOldCopy
        expr: >-
          twostep_old_journal == 1
          or (twostep_uptime_seconds < 900
          and ignoring (event) twostep_disk_events_total{event="old_journal"} > 0)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started from an old copy of its directory."
          runbook: docs/runbook.md#restored-from-a-vm-snapshot
      - alert: TwostepDiverged
        expr: max_over_time(twostep_diverged[15m]) == 1
        labels: {severity: critical}
        annotations:
          summary: "The results of {{ $labels.instance }} differ from those of the others."
          runbook: docs/runbook.md#diverged
      - alert: TwostepClockWrong
        expr: abs(twostep_clock_offset_seconds) > twostep_clock_error_max_seconds
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is wrong by {{ $value }} s."
          runbook: docs/runbook.md#clock-wrong
      - alert: TwostepKeyLeaked
        expr: >-
          increase(twostep_refusals_total{reason="link.two-processes"}[15m]) > 0
          or increase(twostep_peer_lies_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees a node that lies, or two processes with one key."
          runbook: docs/runbook.md#key-leaked
      - alert: TwostepSplitNetwork
        expr: >-
          (twostep_peer_up == 0
          or twostep_peer_silence_seconds > 5)
          and on (job, peer) label_replace(twostep_node_info, "peer", "$1", "node", "(.*)")
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} is running, but {{ $labels.instance }} receives nothing from it."
          runbook: docs/runbook.md#split-network
      - alert: TwostepOverload
        expr: rate(twostep_refusals_total{reason="full"}[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader {{ $labels.instance }} has a full queue, so clients must retry."
          runbook: docs/runbook.md#overload
      - alert: TwostepNodeFallsBehind
        expr: twostep_growing_lag_decrees > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The lag of {{ $labels.instance }} keeps growing."
          runbook: docs/runbook.md#node-falls-behind
      - alert: TwostepSlowDisk
        expr: avg_over_time(twostep_journal_slow[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The journal of {{ $labels.instance }} syncs slowly."
          runbook: docs/runbook.md#overload
      - alert: TwostepLeaderChanges
        # A rolling restart of four nodes changes the leader up to four times.
        expr: quantile by (job) (0.5, changes(twostep_leader[15m])) > 8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader has changed {{ $value }} times in 15 minutes."
          runbook: docs/runbook.md#leader-keeps-changing
      - alert: TwostepConsumerLagGrowing
        expr: >-
          quantile by (job, consumer) (0.5, twostep_consumer_lag_seconds) > 300
          and quantile by (job, consumer) (0.5, delta(twostep_consumer_lag_seconds[10m])) > 60
          and count by (job, consumer) (twostep_consumer_lag_seconds)
          > on (job) group_left () count by (job) (twostep_consumers) / 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Consumer {{ $labels.consumer }} lags by {{ $value | humanizeDuration }}, and its lag grows."
          runbook: docs/runbook.md#consumer-behind
      - alert: TwostepConsumerBehind
        # Most nodes must say so, because one may lag or lie. Each consumer has its own alert, so that
        # one member's lasting trouble hides no other's. The last line serves nodes before release 0.5.0.
        expr: >-
          count by (job, consumer) (twostep_consumer_overrun > 0 or twostep_consumer_held_bytes
          >= on (job, instance) group_left () max by (job, instance) (clamp_min(floor(twostep_consumer_hold_bytes / 2), 1)))
          > on (job) group_left () count by (job) (twostep_consumers) / 2
          or on (job) quantile by (job) (0.5, twostep_consumers_at_risk + twostep_consumers_overrun) > 0
        labels: {severity: warning}
        annotations:
          summary: "Consumer {{ $labels.consumer }} has used at least half of consumer_hold, or has already missed operations."
          runbook: docs/runbook.md#consumer-behind
      - alert: TwostepClientNearQuota
        expr: quantile by (job) (0.5, twostep_clients_near_quota) > 0
        labels: {severity: warning}
        annotations:
          summary: "A client has used at least 90 % of its quota. At 100 %, its appends are refused."
          runbook: docs/runbook.md#client-near-quota
      - alert: TwostepConsumerDiverged
        expr: >-
          count by (job, consumer) (twostep_consumer_diverged > 0)
          > on (job) group_left () count by (job) (twostep_consumers) / 2
          or on (job) quantile by (job) (0.5, twostep_consumers_diverged) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Consumer {{ $labels.consumer }} reports another digest than its peers."
          runbook: docs/runbook.md#consumer-diverged
      - alert: TwostepOrderStalled
        expr: twostep_stalled_seconds{work=~"decrees|checkpoints"} > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "Work on `{{ $labels.work }}` has stalled at {{ $labels.instance }}."
          runbook: docs/runbook.md#order-stalled
      - alert: TwostepChainStalled
        expr: twostep_stalled_seconds{work="blocks"} > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "An ABCI block is due at {{ $labels.instance }}, but the chain creates none."
          runbook: docs/runbook.md#the-chain-stands-still
      - alert: TwostepSnapshotsStalled
        expr: twostep_stalled_seconds{work=~"snapshot_.*"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Work on `{{ $labels.work }}` has stalled at {{ $labels.instance }}."
          runbook: docs/runbook.md#snapshots-stalled
      - alert: TwostepUpkeepStalled
        expr: twostep_stalled_seconds{work=~"repair|retention|scrub"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Work on `{{ $labels.work }}` has stalled at {{ $labels.instance }}."
          runbook: docs/runbook.md#upkeep-stalled
      - alert: TwostepScrubLate
        expr: twostep_scrub_late_seconds > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A pass of the scrub at {{ $labels.instance }} takes {{ $value | humanizeDuration }} longer than its period."
          runbook: docs/runbook.md#scrub-late
      - alert: TwostepGatewayDown
        # The last line covers targets that have all left the service discovery.
        expr: >-
          up{job="twostep-gateway"} == 0
          or twostep_gateway_ready == 0
          or (count by (job) (last_over_time(twostep_gateway_ready[1h])) unless count by (job) (up))
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A gateway is gone, or the cluster does not answer it. {{ $labels.instance }}"
          runbook: docs/runbook.md#gateway-down
      - alert: TwostepGatewayErrors
        expr: >-
          sum by (job, instance) (rate(twostep_gateway_requests_total{route=~".*append|.*batch", status=~"503|504"}[5m]))
          > 0.1 * sum by (job, instance) (rate(twostep_gateway_requests_total{route=~".*append|.*batch"}[5m]))
          or sum by (job, instance) (rate(twostep_gateway_kafka_requests_total{api="Produce", error=~"REQUEST_TIMED_OUT|NOT_ENOUGH_REPLICAS"}[5m]))
          > 0.1 * sum by (job, instance) (rate(twostep_gateway_kafka_requests_total{api="Produce"}[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than a tenth of the appends at {{ $labels.instance }} fail."
          runbook: docs/runbook.md#appends-fail
      - alert: TwostepGatewayLacksLink
        # The nodes also speak for gateways that nobody scrapes. Their median counts, because one may lie.
        expr: twostep_gateway_missing_links > 0 or quantile by (job, peer) (0.5, twostep_peer_unlinked_gateways) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A gateway cannot reach one of the nodes."
          runbook: docs/runbook.md#gateway-lacks-a-link
