# For `promtool test rules`.
rule_files: [../../deploy/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'twostep_stalled_seconds{work="decrees"}', values: 0x10 60+60x10}
      - {series: 'twostep_stalled_seconds{work="checkpoints"}', values: 0x10 60+60x10}
      - {series: 'twostep_stalled_seconds{work="snapshot_writes"}', values: 0x10 60+60x10}
      - {series: 'twostep_stalled_seconds{work="snapshot_certificates"}', values: 0x10 60+60x10}
      - {series: 'twostep_stalled_seconds{work="repair"}', values: 0x10 60+60x10}
      - {series: 'twostep_stalled_seconds{work="retention"}', values: 0x10 60+60x10}
      - {series: 'twostep_stalled_seconds{work="scrub"}', values: 0x10 60+60x10}
      - {series: 'twostep_stalled_seconds{work="blocks"}', values: 0x10 60+60x10}
      - {series: twostep_gateway_missing_links, values: 0x10 1x10}
      - {series: 'twostep_peer_unlinked_gateways{peer="0", instance="liar"}', values: 1x20}
      - {series: 'twostep_peer_unlinked_gateways{peer="0", instance="b"}', values: 0x10 1x10}
      - {series: 'twostep_peer_unlinked_gateways{peer="0", instance="c"}', values: 0x10 1x10}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing", alertname!="TwostepNoQuorum"})
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TwostepOrderStalled"}', value: 2}
          - {labels: '{alertname="TwostepSnapshotsStalled"}', value: 2}
          - {labels: '{alertname="TwostepUpkeepStalled"}', value: 3}
          - {labels: '{alertname="TwostepGatewayLacksLink"}', value: 2}
          - {labels: '{alertname="TwostepChainStalled"}', value: 1}
