# Alert rules for Prometheus. They expect one scrape job per cluster, covering all its members and clients, and a
# scrape and evaluation interval of at most 15 s. troubleshooting.md has an entry for each alert.
# The thresholds are a starting point: adjust them to your service level objectives.
groups:
  - name: gristmill
    rules:
      - alert: GristmillCallsFail
        expr: |
          sum by (job, kind) (rate(gristmill_calls_total{outcome!~"ok|sent|refused|cancelled"}[5m]))
            / sum by (job, kind) (rate(gristmill_calls_total[5m])) > 0.01
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanizePercentage }} of calls to {{ $labels.kind }} are failing"

      - alert: GristmillCallsAreSlow
        expr: histogram_quantile(0.99, sum by (job, kind, le) (rate(gristmill_call_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "The p99 latency of calls to {{ $labels.kind }} is above 1 s"

      # Adds the application version to the calls that each member runs.
      - record: version:gristmill_served_calls:increase1m
        expr: |
          sum by (job, version, outcome) (
            increase(gristmill_served_calls_total[1m]) * on (job, instance) group_left (version) gristmill_info
          )

      - record: version:gristmill_served_calls_failed:ratio1m
        expr: |
          sum by (job, version) (version:gristmill_served_calls:increase1m{outcome="failed"})
            / (sum by (job, version) (version:gristmill_served_calls:increase1m) > 0)

      # Failures of all versions are left to GristmillCallsFail.
      - alert: GristmillVersionFails
        expr: |
          version:gristmill_served_calls_failed:ratio1m >= 0.01
            > on (job) group_left 10 * min by (job) (version:gristmill_served_calls_failed:ratio1m)
            and on (job, version) version:gristmill_served_calls:increase1m{outcome="failed"} >= 3
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Version {{ $labels.version }} fails {{ $value | humanizePercentage }} of the calls that it runs"

      - alert: GristmillGrainIsHot
        expr: |
          max by (job, kind) (gristmill_hottest_grain_calls_per_second) >= 100
            >= 0.75 * sum by (job, kind) (rate(gristmill_served_calls_total[1m]))
            and sum by (job, kind) (gristmill_grains) > 1
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "One {{ $labels.kind }} grain gets most of its kind's calls: {{ $value | humanize }} per second"

      - alert: GristmillTicksAreMissed
        expr: max by (job, kind) (gristmill_lagging_timer_methods) > 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "Timers of {{ $labels.kind }} grains keep missing ticks"

      - alert: GristmillMethodIsStuck
        expr: gristmill_longest_running_call_seconds > 30
        labels: { severity: ticket }
        annotations:
          summary: "A method has been running on {{ $labels.instance }} for {{ $value | humanizeDuration }}"

      - alert: GristmillJobStepIsStuck
        expr: gristmill_longest_running_step_seconds > 600
        labels: { severity: ticket }
        annotations:
          summary: "A step of a job has been running on {{ $labels.instance }} for {{ $value | humanizeDuration }}"

      - alert: GristmillStorageIsDown
        expr: max by (job) (gristmill_storage_outage_seconds) > 15
        labels: { severity: page }
        annotations:
          summary: "A member's storage reads or writes have failed or hung for {{ $value | humanizeDuration }}"

      - alert: GristmillStorageFails
        expr: |
          max by (job) (
            (sum by (job, instance, type) (increase(gristmill_storage_operations_total{outcome="failed"}[1m])) >= 3)
              / sum by (job, instance, type) (increase(gristmill_storage_operations_total[1m]))
          ) >= 0.01
            unless max by (job) (gristmill_storage_outage_seconds) > 15
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanizePercentage }} of a member's storage reads or writes are failing"

      - alert: GristmillMemberIsOverloaded
        expr: gristmill_cpu_overload_seconds > 60
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has been short of CPU for {{ $value | humanizeDuration }}, and sheds calls"

      - alert: GristmillStorageIsOverloaded
        expr: max by (job) (gristmill_storage_overload_seconds) > 60
        labels: { severity: ticket }
        annotations:
          summary: "The cluster has had more work than its database completes for {{ $value | humanizeDuration }}"

      - alert: GristmillStorageIsSlow
        expr: |
          max by (job, type) (histogram_quantile(0.5, rate(gristmill_storage_operation_duration_seconds_bucket[1m])))
            > 0.25
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "A member's median storage {{ $labels.type }} takes {{ $value | humanizeDuration }}"

      - alert: GristmillStorageConnectionsAreExhausted
        expr: gristmill_storage_connections_in_use >= (gristmill_storage_connections_limit > 0)
        for: 45s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is using all of its {{ $value }} database connections"

      - alert: GristmillStoredCallsWait
        expr: max by (job) (gristmill_stored_calls_wait_seconds) > 60
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The oldest durable call has been pending for {{ $value | humanizeDuration }}"

      # Each of these gauges covers the slots of one member, so the sum covers the cluster.
      - alert: GristmillDurableCallsBackUp
        expr: sum by (job) (gristmill_durable_calls_waiting) > 10000
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanize }} durable calls are queued for their grains"

      - alert: GristmillGrainHasBacklog
        expr: max by (job) (gristmill_durable_calls_largest_backlog) >= 1000
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanize }} durable calls are queued for one grain"

      - alert: GristmillTopicHasBacklog
        expr: max by (job) (gristmill_topic_backlog_age_seconds) > 60
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "A message of a topic has waited for a subscriber for {{ $value | humanizeDuration }}"

      - alert: GristmillKindIsNotHosted
        expr: max by (job) (gristmill_unhosted_kinds) > 0
        labels: { severity: ticket }
        annotations:
          summary: "A kind has stored grains, but no member hosts it"

      - alert: GristmillDurableCallsFail
        expr: sum by (job) (gristmill_durable_calls_failing) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanize }} durable calls, jobs or topic messages have failed and are being retried"

      - alert: GristmillQueuesAreBlocked
        expr: sum by (job, kind, limit) (gristmill_queued_jobs{limit=~"limit_failed|crashed|open_jobs"})
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Queues of {{ $labels.kind }} with {{ $value | humanize }} jobs are blocked: {{ $labels.limit }}"

      - alert: GristmillTooManyScheduledCalls
        expr: sum by (job) (gristmill_durable_calls_scheduled) > 1000000
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanize }} calls are scheduled: check that obsolete ones are cancelled"

      - alert: GristmillDurableCallsAreRefused
        expr: sum by (job) (gristmill_durable_calls_refused) > 0
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanize }} dead letters are waiting to be retried or discarded"

      - alert: GristmillDurableCallsAreNotCounted
        expr: max by (job) (gristmill_durable_calls_count_age_seconds) > 300
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Durable calls were last counted {{ $value | humanizeDuration }} ago, so their alerts are outdated"

      # A stopped process exports nothing. The second line detects it in any job with Gristmill metrics in the last day.
      - alert: GristmillNodeDoesNotServe
        expr: |
          gristmill_ready == 0
            or (up == 0 and on (job) last_over_time(gristmill_ready[1d]))
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is not ready, or cannot be scraped"

      # The usual size is the median, which ignores the additional members of a rolling upgrade.
      - alert: GristmillMemberIsLost
        expr: |
          max by (job) (gristmill_members) < max by (job) (quantile_over_time(0.5, gristmill_members[1h]))
            and max by (job) (max_over_time(gristmill_dead_members[30m])) > 0
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "A member has died and has not been replaced; members left: {{ $value }}"

      - alert: GristmillTooFewMembers
        expr: max by (job) (gristmill_members + gristmill_witness or gristmill_members) < 3
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Too few members are running: losing one more may stop the cluster"

      - alert: GristmillMessagesAreLost
        expr: increase(gristmill_lost_messages_total[15m]) > 0
          or max by (job) (gristmill_departed_lost_messages) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ or $labels.instance `A former member` }} has lost one-way messages"

      - alert: GristmillStateIsUnsaved
        # Raise the threshold if a kind has a longer write_behind_delay.
        expr: gristmill_unsaved_state_age_seconds > 60
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot store write-behind changes: do not kill it"

      - alert: GristmillUnsavedStateIsLost
        expr: increase(gristmill_lost_unsaved_states_total[15m]) > 0
          or max by (job) (gristmill_departed_lost_unsaved_states) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ or $labels.instance `A former member` }} may have lost acknowledged write-behind changes"

      - alert: GristmillMemoryBudgetIsExceeded
        expr: gristmill_memory_budget_exceeded == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot meet its memory budget"

      - alert: GristmillMemoryIsThrashing
        expr: gristmill_memory_thrashing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} keeps deactivating the same grains for lack of memory"

      - alert: GristmillMovedStateIsLost
        expr: increase(gristmill_lost_moved_states_total[15m]) > 0
          or max by (job) (gristmill_departed_lost_moved_states) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ or $labels.instance `A former member` }} has dropped the memory of moving grains"

      - alert: GristmillErrorsAreUnhandled
        expr: increase(gristmill_unhandled_errors_total[15m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has had errors that no caller received"

      - alert: GristmillDeactivationsFail
        expr: increase(gristmill_failed_deactivations_total[15m]) > 0
          or max by (job) (gristmill_departed_failed_deactivations) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ or $labels.instance `A former member` }} has ended grains without completing their on_deactivate"

      - alert: GristmillTopicMessagesAreMissed
        expr: increase(gristmill_missed_topic_messages_total[15m]) > 0
          or max by (job) (gristmill_departed_missed_topic_messages) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ or $labels.instance `A former member` }} may have missed messages of topics"

      - alert: GristmillJobsDiverge
        expr: increase(gristmill_diverged_jobs_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has ended jobs that diverged from their recorded steps"

      - alert: GristmillNodeStandsStill
        expr: rate(gristmill_paused_seconds_total[5m]) > 0.05
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is stalled for {{ $value | humanizePercentage }} of the time"

      - alert: GristmillWrongSetting
        expr: gristmill_warnings > 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has a settings, certificate, link or database warning: see the dashboard"
