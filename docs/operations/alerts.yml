# Alert rules for Prometheus. They expect one scrape job per cluster, covering all its members and clients.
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

      - alert: GristmillDurableCallsFail
        expr: sum by (job) (gristmill_durable_calls_failing) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanize }} durable calls have failed and are being retried"

      - alert: GristmillTooManyScheduledCalls
        expr: sum by (job) (gristmill_durable_calls_scheduled) > 1000000
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanize }} calls are scheduled: check that obsolete ones are cancelled"

      - alert: GristmillDurableCallsAreRefused
        expr: sum by (job) (gristmill_durable_calls_refused) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanize }} dead letters are waiting to be retried or removed"

      # A stopped process exports nothing. The second line detects it in any job with Gristmill metrics in the last day.
      - alert: GristmillNodeDoesNotServe
        expr: |
          gristmill_ready == 0
            or (up == 0 and on (job) last_over_time(gristmill_ready[1d]))
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is not ready, or cannot be scraped"

      - alert: GristmillTooFewMembers
        expr: max by (job) (gristmill_members + gristmill_witness or gristmill_members) < 3
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Too few members are running: losing one more may stop the cluster"

      - alert: GristmillMessagesAreLost
        expr: increase(gristmill_lost_messages_total[15m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has lost one-way messages"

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
          summary: "{{ $labels.instance }} has a settings, certificate or database warning: see the dashboard"
