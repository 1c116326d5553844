# Alerts for functions. Adapt the thresholds to your functions.
groups:
  - name: funker
    rules:
      - alert: FunctionFails
        expr: >
          sum by (function) (rate(funker_calls_total{outcome!="ok"}[5m]))
          > 0.05 * sum by (function) (rate(funker_calls_total[5m]))
        for: 5m
        annotations:
          summary: "More than 5 % of the calls of {{ $labels.function }} fail"
          description: "`funker calls {{ $labels.function }}` shows the outcome of the last calls."
      - alert: FunctionQueues
        expr: >
          max without (state) (funker_queue_length or funker_waiting_jobs{state="due"}) > 10
          and on (function) funker_replicas{state="starting"} == 0
        for: 2m
        annotations:
          summary: "Calls or jobs of {{ $labels.function }} wait, and no replica is starting"
          description: "`funker ls` says why. `funker deploy --max` allows more replicas."
      - alert: FunctionIsSlow
        expr: >
          histogram_quantile(0.99, sum by (function, le) (rate(funker_queue_seconds_bucket[5m]))) > 5
        for: 5m
        annotations:
          summary: "One call in a hundred of {{ $labels.function }} waits for more than 5 s"
      - alert: ControllerIsBlind
        expr: funker_catalogue_age_seconds > 30 or absent(funker_router_uptime_seconds)
        for: 1m
        annotations:
          summary: "The router is down, or gets no reports from the reconciler"
          description: "`docker service ps funker_reconciler funker_router`"
      - alert: SomethingHasStopped
        expr: funker_problem{kind!="backup"} > 0
        for: 1m
        annotations:
          summary: "{{ $labels.function }} {{ $labels.says }}"
          description: "`funker ls` says what to do."
      # The cause is a label, and may change between attempts. `max` makes that one alert.
      - alert: BackupHasFailed
        expr: max(funker_problem{kind="backup"}) > 0
        for: 5m
        annotations:
          summary: "The scheduled backup has failed or is overdue"
          description: "`funker ls` says why."
      # The gauges of jobs are missing while the job service is down. `last_over_time` keeps these
      # alerts from resolving meanwhile.
      - alert: JobsHaveFailed
        expr: last_over_time(funker_failed_jobs[1h]) > 0
        annotations:
          summary: "Failed jobs of {{ $labels.function }}: {{ $value }}"
          description: "`funker jobs ls --state dead` and `--state lost` list them. Retry or remove them."
      - alert: JobsAreLate
        expr: last_over_time(funker_oldest_job_age_seconds[1h]) > 600
        for: 2m
        annotations:
          summary: "A job of {{ $labels.function }} has been {{ $labels.state }} for more than 10 minutes"
          description: "`funker ls` says how many wait, and why."
      - alert: JobsAreUnauthorized
        expr: last_over_time(funker_unauthorized_jobs[1h]) > 0
        annotations:
          summary: "Jobs of {{ $labels.function }} that were refused because of their key: {{ $value }}"
          description: "`funker jobs ls --state dead` lists them."
      - alert: KeysAreRefused
        expr: increase(funker_refused_total[5m]) > 10
        annotations:
          summary: "Callers use keys that have expired or lack the right to call"
