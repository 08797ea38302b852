# For `promtool test rules`. Each rule fires for the job "bad", but not for "good", a near miss.
rule_files: [../docs/operations/alerts.yml]
evaluation_interval: 15s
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
      - { series: 'gristmill_durable_calls_failing{job="good", instance="a"}', values: 0+0x20 3 0+0x18 }

      - { series: 'gristmill_durable_calls_scheduled{job="bad", instance="a"}', values: 600000+0x40 }
      - { series: 'gristmill_durable_calls_scheduled{job="bad", instance="b"}', values: 600000+0x40 }
      - { series: 'gristmill_durable_calls_scheduled{job="good", instance="a"}', values: 500000+0x40 }
      - { series: 'gristmill_durable_calls_scheduled{job="good", instance="b"}', values: 500000+0x40 }

      - { series: 'gristmill_durable_calls_refused{job="bad", instance="a"}', values: 0+0x40 }
      - { series: 'gristmill_durable_calls_refused{job="bad", instance="b"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_durable_calls_refused{job="good", instance="a"}', values: 0+0x40 }

      - { series: 'gristmill_queued_jobs{job="bad", kind="mailer", limit="crashed"}', values: 0+0x40 }
      - { series: 'gristmill_queued_jobs{job="good", kind="mailer", limit="rate"}', values: 900+0x40 }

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

      - { series: 'gristmill_unsaved_state_age_seconds{job="bad"}', values: 4+0x20 4+60x19 }
      - { series: 'gristmill_unsaved_state_age_seconds{job="good"}', values: 4+0x20 35 4+0x18 }

      - { series: 'gristmill_lost_unsaved_states_total{job="bad"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_lost_unsaved_states_total{job="good"}', values: 4+0x20 0+0x19 }

      - { series: 'gristmill_memory_budget_exceeded{job="bad"}', values: 1+0x40 }
      - { series: 'gristmill_memory_budget_exceeded{job="good"}', values: 0+0x40 }

      - { series: 'gristmill_memory_thrashing{job="bad"}', values: 1+0x40 }
      - { series: 'gristmill_memory_thrashing{job="good"}', values: 0+0x40 }

      - { series: 'gristmill_lost_moved_states_total{job="bad"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_lost_moved_states_total{job="good"}', values: 4+0x20 0+0x19 }

      - { series: 'gristmill_unhandled_errors_total{job="bad"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_unhandled_errors_total{job="good"}', values: 4+0x20 0+0x19 }

      - { series: 'gristmill_failed_deactivations_total{job="bad"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_failed_deactivations_total{job="good"}', values: 4+0x20 0+0x19 }

      - { series: 'gristmill_missed_topic_messages_total{job="bad"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_missed_topic_messages_total{job="good"}', values: 4+0x20 0+0x19 }

      - { series: 'gristmill_lagging_timer_methods{job="bad", kind="a"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_lagging_timer_methods{job="good", kind="a"}', values: 0+0x20 1 0+0x18 }

      - { series: 'gristmill_diverged_jobs_total{job="bad"}', values: 0+0x20 1+0x19 }
      - { series: 'gristmill_diverged_jobs_total{job="good"}', values: 4+0x20 0+0x19 }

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
          - { labels: '{job="bad", alertname="GristmillStateIsUnsaved"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillUnsavedStateIsLost"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillMemoryBudgetIsExceeded"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillMemoryIsThrashing"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillMovedStateIsLost"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillErrorsAreUnhandled"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDeactivationsFail"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillTopicMessagesAreMissed"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillTicksAreMissed"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillJobsDiverge"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillQueuesAreBlocked"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillNodeStandsStill"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillWrongSetting"}', value: 1 }

  # These incidents begin after 5 minutes. The jobs other than "bad" and "flaky" are near misses.
  - interval: 15s
    input_series:
      - { series: 'gristmill_served_calls_total{job="bad", instance="a", outcome="ok"}', values: 0+100x40 }
      - { series: 'gristmill_served_calls_total{job="bad", instance="a", outcome="failed"}', values: 0+0x40 }
      - { series: 'gristmill_info{job="bad", instance="a", version="1"}', values: 1+0x40 }
      - { series: 'gristmill_served_calls_total{job="bad", instance="b", outcome="ok"}', values: 0+100x40 }
      - { series: 'gristmill_served_calls_total{job="bad", instance="b", outcome="failed"}', values: 0+0x19 0+10x20 }
      - { series: 'gristmill_info{job="bad", instance="b", version="2"}', values: 1+0x40 }
      - { series: 'gristmill_served_calls_total{job="good", instance="a", outcome="ok"}', values: 0+100x40 }
      - { series: 'gristmill_served_calls_total{job="good", instance="a", outcome="failed"}', values: 0+0x40 }
      - { series: 'gristmill_info{job="good", instance="a", version="1"}', values: 1+0x40 }
      - { series: 'gristmill_served_calls_total{job="good", instance="b", outcome="ok"}', values: 0+100x40 }
      - { series: 'gristmill_served_calls_total{job="good", instance="b", outcome="failed"}', values: 0+0x19 50+0x20 }
      - { series: 'gristmill_info{job="good", instance="b", version="2"}', values: 1+0x40 }
      - { series: 'gristmill_served_calls_total{job="all_fail", instance="a", outcome="ok"}', values: 0+100x40 }
      - { series: 'gristmill_served_calls_total{job="all_fail", instance="a", outcome="failed"}', values: 0+10x40 }
      - { series: 'gristmill_info{job="all_fail", instance="a", version="1"}', values: 1+0x40 }
      - { series: 'gristmill_served_calls_total{job="all_fail", instance="b", outcome="ok"}', values: 0+100x40 }
      - { series: 'gristmill_served_calls_total{job="all_fail", instance="b", outcome="failed"}', values: 0+10x40 }
      - { series: 'gristmill_info{job="all_fail", instance="b", version="2"}', values: 1+0x40 }

      - { series: 'gristmill_hottest_grain_calls_per_second{job="bad", kind="hot"}', values: 0+0x19 150+0x20 }
      - { series: 'gristmill_served_calls_total{job="bad", kind="hot"}', values: 0+0x19 2400+2400x20 }
      - { series: 'gristmill_grains{job="bad", kind="hot"}', values: 5+0x40 }
      - { series: 'gristmill_hottest_grain_calls_per_second{job="good", kind="even"}', values: 150+0x40 }
      - { series: 'gristmill_served_calls_total{job="good", kind="even"}', values: 0+9000x40 }
      - { series: 'gristmill_grains{job="good", kind="even"}', values: 5+0x40 }
      - { series: 'gristmill_hottest_grain_calls_per_second{job="good", kind="single"}', values: 150+0x40 }
      - { series: 'gristmill_served_calls_total{job="good", kind="single"}', values: 0+2250x40 }
      - { series: 'gristmill_grains{job="good", kind="single"}', values: 1+0x40 }
      - { series: 'gristmill_hottest_grain_calls_per_second{job="good", kind="quiet"}', values: 90+0x40 }
      - { series: 'gristmill_served_calls_total{job="good", kind="quiet"}', values: 0+1350x40 }
      - { series: 'gristmill_grains{job="good", kind="quiet"}', values: 5+0x40 }

      - { series: 'gristmill_longest_running_call_seconds{job="bad"}', values: 0+0x19 0+15x20 }
      - { series: 'gristmill_longest_running_call_seconds{job="good"}', values: 0+0x19 14 29 0+0x18 }
      - { series: 'gristmill_longest_running_step_seconds{job="bad"}', values: 300+15x40 }
      - { series: 'gristmill_longest_running_step_seconds{job="good"}', values: 0+14x40 }

      - { series: 'gristmill_storage_outage_seconds{job="bad"}', values: 0+0x19 0+15x20 }
      - { series: 'gristmill_storage_outage_seconds{job="good"}', values: 0+0x19 10 0+0x19 }
      - { series: 'gristmill_storage_operations_total{job="bad", outcome="ok"}', values: 0+100x40 }
      - { series: 'gristmill_storage_operations_total{job="bad", outcome="failed"}', values: 0+0x19 0+50x20 }
      - { series: 'gristmill_storage_operations_total{job="flaky", outcome="ok"}', values: 0+100x40 }
      - { series: 'gristmill_storage_operations_total{job="flaky", outcome="failed"}', values: 0+0x19 0+5x20 }
      - { series: 'gristmill_storage_operations_total{job="good", outcome="ok"}', values: 0+100x40 }
      - { series: 'gristmill_storage_operations_total{job="good", outcome="failed"}', values: 0+0x19 50+0x20 }

      - { series: 'gristmill_storage_operation_duration_seconds_bucket{job="bad", le="0.25"}',
          values: 0+100x20 2000+0x19 }
      - { series: 'gristmill_storage_operation_duration_seconds_bucket{job="bad", le="0.5"}', values: 0+100x40 }
      - { series: 'gristmill_storage_operation_duration_seconds_bucket{job="bad", le="+Inf"}', values: 0+100x40 }
      - { series: 'gristmill_storage_operation_duration_seconds_bucket{job="good", le="0.25"}', values: 0+60x40 }
      - { series: 'gristmill_storage_operation_duration_seconds_bucket{job="good", le="0.5"}', values: 0+100x40 }
      - { series: 'gristmill_storage_operation_duration_seconds_bucket{job="good", le="+Inf"}', values: 0+100x40 }

      - { series: 'gristmill_cpu_overload_seconds{job="bad"}', values: 0+0x19 0+15x20 }
      - { series: 'gristmill_cpu_overload_seconds{job="good"}', values: 0+0x19 15 30 45 0+0x17 }
      - { series: 'gristmill_storage_overload_seconds{job="bad"}', values: 0+0x19 0+15x20 }
      - { series: 'gristmill_storage_overload_seconds{job="good"}', values: 0+0x19 15 30 45 0+0x17 }
      - { series: 'gristmill_storage_connections_in_use{job="bad"}', values: 2+0x19 10+0x20 }
      - { series: 'gristmill_storage_connections_limit{job="bad"}', values: 10+0x40 }
      - { series: 'gristmill_storage_connections_in_use{job="good"}', values: 9+0x19 10 10 9+0x18 }
      - { series: 'gristmill_storage_connections_limit{job="good"}', values: 10+0x40 }
      - { series: 'gristmill_storage_connections_in_use{job="sqlite"}', values: 0+0x40 }
      - { series: 'gristmill_storage_connections_limit{job="sqlite"}', values: 0+0x40 }

      - { series: 'gristmill_durable_calls_largest_backlog{job="bad"}', values: 0+0x19 5000+0x20 }
      - { series: 'gristmill_durable_calls_largest_backlog{job="good"}', values: 999+0x19 5000 999+0x19 }
      - { series: 'gristmill_topic_backlog_age_seconds{job="bad"}', values: 0+0x19 61+15x20 }
      - { series: 'gristmill_topic_backlog_age_seconds{job="good"}', values: 60+0x19 75 60+0x19 }
      - { series: 'gristmill_unhosted_kinds{job="bad"}', values: 0+0x19 1+0x20 }
      - { series: 'gristmill_unhosted_kinds{job="good"}', values: 0+0x40 }
      - { series: 'gristmill_durable_calls_refused{job="bad"}', values: 0+0x19 140+0x20 }
      - { series: 'gristmill_durable_calls_failing{job="bad"}', values: 0+0x19 1+0x20 }
      - { series: 'gristmill_durable_calls_count_age_seconds{job="bad"}', values: 15+15x40 }
      - { series: 'gristmill_durable_calls_count_age_seconds{job="good"}', values: 100+0x40 }

      - { series: 'gristmill_members{job="bad"}', values: 4+0x19 3+0x20 }
      - { series: 'gristmill_dead_members{job="bad"}', values: 0+0x19 1+0x3 0+0x16 }
      - { series: 'gristmill_members{job="replaced"}', values: 4+0x19 3 4+0x19 }
      - { series: 'gristmill_dead_members{job="replaced"}', values: 0+0x19 1+0x3 0+0x16 }
      - { series: 'gristmill_members{job="scaled_in"}', values: 4+0x19 3+0x20 }
      - { series: 'gristmill_dead_members{job="scaled_in"}', values: 0+0x40 }
    promql_expr_test:
      # The alerts that fire within a minute.
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{job="bad", alertname="GristmillGrainIsHot"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillMethodIsStuck"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillJobStepIsStuck"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillStorageIsDown"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillStorageConnectionsAreExhausted"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillGrainHasBacklog"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillTopicHasBacklog"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillKindIsNotHosted"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDurableCallsAreRefused"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDurableCallsFail"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDurableCallsAreNotCounted"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillMemberIsLost"}', value: 1 }
      - expr: count by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{job="bad", alertname="GristmillGrainIsHot"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillMethodIsStuck"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillJobStepIsStuck"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillStorageIsDown"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillStorageConnectionsAreExhausted"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillGrainHasBacklog"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillTopicHasBacklog"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillKindIsNotHosted"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDurableCallsAreRefused"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDurableCallsFail"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillDurableCallsAreNotCounted"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillMemberIsLost"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillMemberIsOverloaded"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillStorageIsOverloaded"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillStorageIsSlow"}', value: 1 }
          - { labels: '{job="bad", alertname="GristmillVersionFails"}', value: 1 }
          - { labels: '{job="flaky", alertname="GristmillStorageFails"}', value: 1 }
      - expr: count by (version) (ALERTS{alertname="GristmillVersionFails", alertstate="firing"})
        eval_time: 6m15s
        exp_samples:
          - { labels: '{version="2"}', value: 1 }

  # Members that all remember the loss of a departed one raise a single alert.
  - interval: 1m
    input_series:
      - { series: 'gristmill_departed_lost_moved_states{job="bad", instance="a"}', values: 3+0x5 }
      - { series: 'gristmill_departed_lost_moved_states{job="bad", instance="b"}', values: 3+0x5 }
      - { series: 'gristmill_departed_lost_moved_states{job="good", instance="a"}', values: 0+0x5 }
    alert_rule_test:
      - alertname: GristmillMovedStateIsLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: bad, severity: ticket }
            exp_annotations: { summary: A former member has dropped the memory of moving grains }
