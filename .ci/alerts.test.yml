# For `promtool test rules`. Each rule fires for the job "ill", and stays quiet for "well", which comes close.
rule_files: [../docs/operations/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'gristmill_calls_total{job="ill", kind="a", outcome="ok"}', values: 0+980x40 }
      - { series: 'gristmill_calls_total{job="ill", kind="a", outcome="deadline_exceeded"}', values: 0+20x40 }
      - { series: 'gristmill_calls_total{job="well", kind="a", outcome="ok"}', values: 0+250x40 }
      - { series: 'gristmill_calls_total{job="well", kind="a", outcome="sent"}', values: 0+250x40 }
      - { series: 'gristmill_calls_total{job="well", kind="a", outcome="refused"}', values: 0+250x40 }
      - { series: 'gristmill_calls_total{job="well", kind="a", outcome="cancelled"}', values: 0+250x40 }
      - { series: 'gristmill_calls_total{job="well", kind="a", outcome="failed"}', values: 0+5x40 }
      - { series: 'gristmill_calls_total{job="well", kind="idle", outcome="failed"}', values: 7+0x40 }

      - { series: 'gristmill_call_duration_seconds_bucket{job="ill", kind="a", le="1.0"}', values: 0+980x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="ill", kind="a", le="2.5"}', values: 0+1000x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="ill", kind="a", le="+Inf"}', values: 0+1000x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="well", kind="a", le="1.0"}', values: 0+995x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="well", kind="a", le="2.5"}', values: 0+1000x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="well", kind="a", le="+Inf"}', values: 0+1000x40 }

      - { series: 'gristmill_stored_calls_wait_seconds{job="ill"}', values: 0+60x40 }
      - { series: 'gristmill_stored_calls_wait_seconds{job="well"}', values: 1+0x20 70 130 1+0x17 }

      - { series: 'gristmill_durable_calls_waiting{job="ill", instance="a"}', values: 6000+0x40 }
      - { series: 'gristmill_durable_calls_waiting{job="ill", instance="b"}', values: 6000+0x40 }
      - { series: 'gristmill_durable_calls_waiting{job="well", instance="a"}', values: 4000+0x20 50000+0x10 4000+0x8 }
      - { series: 'gristmill_durable_calls_waiting{job="well", instance="b"}', values: 6000+0x40 }

      - { series: 'gristmill_durable_calls_failing{job="ill", instance="a"}', values: 0+0x40 }
      - { series: 'gristmill_durable_calls_failing{job="ill", instance="b"}', values: 1+0x40 }
      - { series: 'gristmill_durable_calls_failing{job="well", instance="a"}', values: 0+0x20 3+0x10 0+0x8 }

      - { series: 'gristmill_durable_calls_scheduled{job="ill", instance="a"}', values: 600000+0x40 }
      - { series: 'gristmill_durable_calls_scheduled{job="ill", instance="b"}', values: 600000+0x40 }
      - { series: 'gristmill_durable_calls_scheduled{job="well", instance="a"}', values: 500000+0x40 }
      - { series: 'gristmill_durable_calls_scheduled{job="well", instance="b"}', values: 500000+0x40 }

      - { series: 'gristmill_durable_calls_refused{job="ill", instance="a"}', values: 0+0x40 }
      - { series: 'gristmill_durable_calls_refused{job="ill", instance="b"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_durable_calls_refused{job="well", instance="a"}', values: 0+0x20 1 1 0+0x17 }

      - { series: 'gristmill_ready{job="ill", instance="isolated"}', values: 1 0+0x39 }
      - { series: 'gristmill_ready{job="ill", instance="ended"}', values: 1 stale }
      - { series: 'up{job="ill", instance="ended"}', values: 1 0+0x39 }
      - { series: 'gristmill_ready{job="well", instance="restarted"}', values: 1+0x20 stale 0 1+0x17 }
      - { series: 'up{job="well", instance="restarted"}', values: 1+0x20 0 1+0x18 }
      - { series: 'up{job="another program"}', values: 0+0x40 }

      - { series: 'gristmill_members{job="ill"}', values: 3 2+0x39 }
      - { series: 'gristmill_members{job="well"}', values: 3+0x20 2 2 3+0x17 }

      - { series: 'gristmill_lost_messages_total{job="ill"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_lost_messages_total{job="well"}', values: 4+0x20 0+0x19 }

      - { series: 'gristmill_paused_seconds_total{job="ill"}', values: 0+6x40 }
      - { series: 'gristmill_paused_seconds_total{job="well"}', values: 0+1x40 }

      - { series: 'gristmill_warnings{job="ill"}', values: 1+0x40 }
      - { series: 'gristmill_warnings{job="well"}', values: 1+0x20 0+0x19 }
    promql_expr_test:
      # All that have fired at any time.
      - expr: count by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 40m
        exp_samples:
          - { labels: '{job="ill", alertname="GristmillCallsFail"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillCallsAreSlow"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillStoredCallsWait"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillDurableCallsBackUp"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillDurableCallsFail"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillTooManyScheduledCalls"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillDurableCallsAreRefused"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillNodeDoesNotServe"}', value: 2 }
          - { labels: '{job="ill", alertname="GristmillTooFewMembers"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillMessagesAreLost"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillNodeStandsStill"}', value: 1 }
          - { labels: '{job="ill", alertname="GristmillWrongSetting"}', value: 1 }
