# Evaluating every minute for a week is slow, so this test has its own interval.
rule_files: [warren.rules.yml]
evaluation_interval: 1h

tests:
  - name: an upgrade hold alerts after a week
    interval: 1h
    input_series:
      - series: 'warren_problems{job="w", kind="upgrade_hold", severity="warning"}'
        values: "1x170"
    alert_rule_test:
      - { eval_time: 6d, alertname: WarrenUpgradeHoldForgotten }
      - eval_time: 7d1h
        alertname: WarrenUpgradeHoldForgotten
        exp_alerts:
          - exp_labels: { severity: warning, job: w }
            exp_annotations: { summary: "w has had an upgrade hold for a week" }
