# For `promtool test rules`. Each rule fires for the job "bad", but not for "good", a near miss.
rule_files: [../docs/operations/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'gristmill_calls_total{job="bad", kind="a", outcome="ok"}', values: 0+980x40 }
      - { series: 'gristmill_calls_total{job="bad", kind="a", outcome="deadline_exceeded"}', values: 0+20x40 }
      - { series: 'gristmill_calls_total{job="good", kind="a", outcome="ok"}', values: 0+250x40 }
      - { series: 'gristmill_calls_total{job="good", kind="a", outcome="sent"}', values: 0+250x40 }
      - { series: 'gristmill_calls_total{job="good", kind="a", outcome="refused"}', values: 0+250x40 }
      - { series: 'gristmill_calls_total{job="good", kind="a", outcome="cancelled"}', values: 0+250x40 }
      - { series: 'gristmill_calls_total{job="good", kind="a", outcome="failed"}', values: 0+5x40 }
      - { series: 'gristmill_calls_total{job="good", kind="idle", outcome="failed"}', values: 7+0x40 }

      - { series: 'gristmill_call_duration_seconds_bucket{job="bad", kind="a", le="1.0"}', values: 0+980x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="bad", kind="a", le="2.5"}', values: 0+1000x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="bad", kind="a", le="+Inf"}', values: 0+1000x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="good", kind="a", le="1.0"}', values: 0+995x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="good", kind="a", le="2.5"}', values: 0+1000x40 }
      - { series: 'gristmill_call_duration_seconds_bucket{job="good", kind="a", le="+Inf"}', values: 0+1000x40 }

      - { series: 'gristmill_stored_calls_wait_seconds{job="bad"}', values: 0+60x40 }
      - { series: 'gristmill_stored_calls_wait_seconds{job="good"}', values: 1+0x20 70 130 1+0x17 }

      - { series: 'gristmill_durable_calls_waiting{job="bad", instance="a"}', values: 6000+0x40 }
      - { series: 'gristmill_durable_calls_waiting{job="bad", instance="b"}', values: 6000+0x40 }
      - { series: 'gristmill_durable_calls_waiting{job="good", instance="a"}', values: 4000+0x20 50000+0x10 4000+0x8 }
      - { series: 'gristmill_durable_calls_waiting{job="good", instance="b"}', values: 6000+0x40 }

      - { series: 'gristmill_durable_calls_failing{job="bad", instance="a"}', values: 0+0x40 }
      - { series: 'gristmill_durable_calls_failing{job="bad", instance="b"}', values: 1+0x40 }
      - { series: 'gristmill_durable_calls_failing{job="good", instance="a"}', values: 0+0x20 3+0x10 0+0x8 }

      - { series: 'gristmill_durable_calls_scheduled{job="bad", instance="a"}', values: 600000+0x40 }
      - { series: 'gristmill_durable_calls_scheduled{job="bad", instance="b"}', values: 600000+0x40 }
      - { series: 'gristmill_durable_calls_scheduled{job="good", instance="a"}', values: 500000+0x40 }
      - { series: 'gristmill_durable_calls_scheduled{job="good", instance="b"}', values: 500000+0x40 }

      - { series: 'gristmill_durable_calls_refused{job="bad", instance="a"}', values: 0+0x40 }
      - { series: 'gristmill_durable_calls_refused{job="bad", instance="b"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_durable_calls_refused{job="good", instance="a"}', values: 0+0x20 1 1 0+0x17 }

      - { series: 'gristmill_ready{job="bad", instance="isolated"}', values: 1 0+0x39 }
      - { series: 'gristmill_ready{job="bad", instance="stopped"}', values: 1 stale }
      - { series: 'up{job="bad", instance="stopped"}', values: 1 0+0x39 }
      - { series: 'gristmill_ready{job="good", instance="restarted"}', values: 1+0x20 stale 0 1+0x17 }
      - { series: 'up{job="good", instance="restarted"}', values: 1+0x20 0 1+0x18 }
      - { series: 'up{job="another program"}', values: 0+0x40 }

      - { series: 'gristmill_members{job="bad"}', values: 3 2+0x39 }
      - { series: 'gristmill_members{job="good"}', values: 3+0x20 2 2 3+0x17 }
      - { series: 'gristmill_members{job="good, with a witness"}', values: 2+0x40 }
      - { series: 'gristmill_witness{job="good, with a witness"}', values: 1+0x40 }

      - { series: 'gristmill_lost_messages_total{job="bad"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_lost_messages_total{job="good"}', values: 4+0x20 0+0x19 }

      - { series: 'gristmill_paused_seconds_total{job="bad"}', values: 0+6x40 }
      - { series: 'gristmill_paused_seconds_total{job="good"}', values: 0+1x40 }

      - { series: 'gristmill_warnings{job="bad"}', values: 1+0x40 }
      - { series: 'gristmill_warnings{job="good"}', values: 1+0x20 0+0x19 }
    promql_expr_test:
      # All alerts that fired at any time.
      - expr: count by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 40m
        exp_samples:
          - { labels: '{job="bad", alertname="GristmillCallsFail"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillCallsAreSlow"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillStoredCallsWait"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDurableCallsBackUp"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDurableCallsFail"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillTooManyScheduledCalls"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDurableCallsAreRefused"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillNodeDoesNotServe"}', value: 2 }
          - { labels: '{job="bad", alertname="GristmillTooFewMembers"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillMessagesAreLost"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillNodeStandsStill"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillWrongSetting"}', value: 1 }
