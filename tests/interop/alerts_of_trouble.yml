# For `promtool test rules`. Each series that should alert has a neighbour that should not.
rule_files: [../../deploy/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'twostep_disk_free_bytes{instance="tenth"}', values: 500e9x30}
      - {series: 'twostep_disk_size_bytes{instance="tenth"}', values: 8000e9x30}
      - {series: 'twostep_disk_free_bytes{instance="small"}', values: 200e6x30}
      - {series: 'twostep_disk_reserve_bytes{instance="small"}', values: 10e6x30}
      - {series: 'twostep_disk_free_bytes{instance="roomy"}', values: 4e9x30}
      - {series: 'twostep_disk_size_bytes{instance="roomy"}', values: 20e9x30}
      - {series: 'twostep_disk_reserve_bytes{instance="roomy"}', values: 10e6x30}
      - {series: 'twostep_uptime_seconds{instance="looping"}', values: 10+60x19 30 90 30 90 30 90 30 90 30 90 30}
      - {series: 'twostep_uptime_seconds{instance="upgraded"}', values: 10+60x19 30 90 30+60x8}
      - {series: 'twostep_growing_lag_decrees{instance="slow"}', values: 0x20 100+100x10}
      - {series: 'twostep_growing_lag_decrees{instance="burst"}', values: 0x29 100}
      - {series: 'twostep_journal_slow{instance="worn"}', values: 0x10 1x20}
      - {series: 'twostep_journal_slow{instance="hiccup"}', values: 0x28 1 1}
      - {series: 'twostep_scrub_late_seconds{instance="late"}', values: 9000x30}
      - {series: 'up{job="twostep-gateway", instance="gone"}', values: 1x20 0x10}
      - {series: 'up{job="twostep-gateway", instance="restarted"}', values: 1x29 0}
      - {series: 'twostep_gateway_requests_total{instance="failing", route="batch", status="504"}', values: 0+60x30}
      - {series: 'twostep_gateway_requests_total{instance="failing", route="append", status="200"}', values: 0+60x30}
      - {series: 'twostep_gateway_requests_total{instance="fine", route="append", status="503"}', values: 0+1x30}
      - {series: 'twostep_gateway_requests_total{instance="fine", route="append", status="200"}', values: 0+60x30}
      - {series: 'twostep_gateway_kafka_requests_total{instance="broker", api="Produce", error="REQUEST_TIMED_OUT"}', values: 0+60x30}
      - {series: 'twostep_gateway_kafka_requests_total{instance="broker", api="Produce", error="NONE"}', values: 0+60x30}
      - {series: 'twostep_gateway_kafka_requests_total{instance="fine", api="Produce", error="MESSAGE_TOO_LARGE"}', values: 0+60x30}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", instance!=""})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TwostepDiskNearlyFull", instance="tenth"}', value: 1}
          - {labels: '{alertname="TwostepDiskNearlyFull", instance="small"}', value: 1}
          - {labels: '{alertname="TwostepRestarting", instance="looping"}', value: 1}
          - {labels: '{alertname="TwostepNodeFallsBehind", instance="slow"}', value: 1}
          - {labels: '{alertname="TwostepSlowDisk", instance="worn"}', value: 1}
          - {labels: '{alertname="TwostepScrubLate", instance="late"}', value: 1}
          - {labels: '{alertname="TwostepGatewayDown", instance="gone"}', value: 1}
          - {labels: '{alertname="TwostepGatewayErrors", instance="failing"}', value: 1}
          - {labels: '{alertname="TwostepGatewayErrors", instance="broker"}', value: 1}
  - interval: 1m
    input_series:
      - {series: 'twostep_orders{job="twostep", instance="0"}', values: 1x30}
      - {series: 'twostep_consumers{job="twostep", instance="0"}', values: 2x30}
      - {series: 'twostep_consumer_lag_seconds{job="twostep", instance="0", consumer="dead"}', values: 0+60x30}
      - {series: 'twostep_consumer_lag_seconds{job="twostep", instance="0", consumer="returning"}', values: 4000-60x30}
      - {series: 'twostep_leader{job="twostep", instance="0"}', values: 0x15 1 2 3 0 1 2 3 0 1 2 3 0 1 2 3}
      - {series: 'twostep_gateway_ready{job="twostep-gateway", instance="evicted"}', values: 1x20 stale}
      - {series: 'up{job="twostep-gateway", instance="evicted"}', values: 1x20 stale}
    promql_expr_test:
      - expr: count by (alertname, consumer) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TwostepConsumerLagGrowing", consumer="dead"}', value: 1}
          - {labels: '{alertname="TwostepLeaderChanges"}', value: 1}
          - {labels: '{alertname="TwostepGatewayDown"}', value: 1}
  - interval: 1m
    input_series:
      - {series: 'twostep_consumers{job="with a liar", instance="0"}', values: 0x30}
      - {series: 'twostep_consumers{job="with a liar", instance="1"}', values: 0x30}
      - {series: 'twostep_consumers{job="with a liar", instance="2"}', values: 1x30}
      - {series: 'twostep_consumer_overrun{job="with a liar", instance="2", consumer="invented"}', values: 1x30}
      - {series: 'twostep_consumer_diverged{job="with a liar", instance="2", consumer="invented"}', values: 1x30}
      - {series: 'twostep_consumer_lag_seconds{job="with a liar", instance="2", consumer="invented"}', values: 0+60x30}
      - {series: 'twostep_consumers{job="new", instance="0"}', values: 4x30}
      - {series: 'twostep_consumer_hold_bytes{job="new", instance="0"}', values: 1000x30}
      - {series: 'twostep_consumers_at_risk{job="new", instance="0"}', values: 0x20 1x10}
      - {series: 'twostep_consumers_overrun{job="new", instance="0"}', values: 1x30}
      - {series: 'twostep_consumers_diverged{job="new", instance="0"}', values: 1x20 2x10}
      - {series: 'twostep_consumer_overrun{job="new", instance="0", consumer="abandoned"}', values: 1x30}
      - {series: 'twostep_consumer_diverged{job="new", instance="0", consumer="abandoned"}', values: 1x30}
      - {series: 'twostep_consumer_held_bytes{job="new", instance="0", consumer="slow"}', values: 0x20 500x10}
      - {series: 'twostep_consumer_held_bytes{job="new", instance="0", consumer="fine"}', values: 499x30}
      - {series: 'twostep_consumer_diverged{job="new", instance="0", consumer="wrong"}', values: 0x20 1x10}
      - {series: 'twostep_consumers_at_risk{job="old", instance="0"}', values: 0x30}
      - {series: 'twostep_consumers_overrun{job="old", instance="0"}', values: 1x30}
      - {series: 'twostep_consumers_diverged{job="old", instance="0"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname, job, consumer) (ALERTS{alertstate="firing", alertname=~"TwostepConsumer.*"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TwostepConsumerBehind", job="new", consumer="abandoned"}', value: 1}
          - {labels: '{alertname="TwostepConsumerBehind", job="new", consumer="slow"}', value: 1}
          - {labels: '{alertname="TwostepConsumerBehind", job="old"}', value: 1}
          - {labels: '{alertname="TwostepConsumerDiverged", job="new", consumer="abandoned"}', value: 1}
          - {labels: '{alertname="TwostepConsumerDiverged", job="new", consumer="wrong"}', value: 1}
          - {labels: '{alertname="TwostepConsumerDiverged", job="old"}', value: 1}
