# For `promtool test rules`.
rule_files: [../../deploy/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'twostep_disk_lasts_seconds{instance="growing"}', values: 25200-60x120}
      - {series: 'twostep_disk_lasts_seconds{instance="burst"}', values: _x70 900x20 stale}
      - {series: 'twostep_gate_shut{instance="full"}', values: 0x90 1x30}
      - {series: 'twostep_rationed_clients{instance="leader"}', values: 0x90 1x30}
    promql_expr_test:
      - expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing", instance!=""})
        eval_time: 89m
        exp_samples: []
      - expr: *firing
        eval_time: 105m
        exp_samples:
          - {labels: '{alertname="TwostepDiskFilling", instance="growing"}', value: 1}
          - {labels: '{alertname="TwostepNoSpace", instance="full"}', value: 1}
          - {labels: '{alertname="TwostepWastefulClient", instance="leader"}', value: 1}
