# Alerting rules for an Orchestra cluster. Each `runbook` annotation links to the alert's runbook entry, relative to the
# root of the repository. `make lint` checks these links.
groups:
  - name: orchestra
    rules:
      - alert: NodeIsNotReady
        expr: probe_success{job="ready"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.role }} {{ $labels.instance }} is not ready"
          runbook: docs/operations/runbook.md#nodeisnotready
          description: Check the node's /health/ready for the cause, which is usually Kafka. The other nodes keep working.

      - alert: AgentsAreGone
        expr: sum(up{job="agent"}) == 0 or absent(up{job="agent"})
        for: 2m
        labels: {severity: page}
        annotations:
          summary: No agent worker is reachable
          runbook: docs/operations/runbook.md#agentsaregone
          description: Workflows wait at their current steps until those steps time out. Start agent workers.

      - alert: RequestsFail
        expr: |
          sum(rate(orchestra_gateway_requests_total{status=~"5.."}[5m]))
            > 0.01 * sum(rate(orchestra_gateway_requests_total[5m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: More than 1% of gateway requests fail with a server error
          runbook: docs/operations/runbook.md#requestsfail
          description: Workflows accepted with status 202 are safe. Check the gateway logs and whether the silos are ready.

      - alert: DeadLetters
        expr: |
          sum by (job) (increase(orchestra_silo_dead_letters_total[10m])) > 0
            or sum by (job) (increase(orchestra_agent_dead_letters_total[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: Records could not be processed, or agents have failed
          runbook: docs/operations/runbook.md#deadletters
          description: |
            See GET /v1/dead-letters or the web UI for the records and their errors. Fix the cause, then replay the records.
            If an agent failed, rerun that step of its workflow with `orchestra workflow reset ID --to STEP`.

      - alert: TasksFail
        expr: |
          sum by (gen_ai_agent_name) (rate(orchestra_agent_tasks{orchestra_outcome=~"failed|unavailable|unknown|expired"}[10m]))
            > 0.1 * sum by (gen_ai_agent_name) (rate(orchestra_agent_tasks[10m]))
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: More than 10% of the tasks for {{ $labels.gen_ai_agent_name }} fail
          runbook: docs/operations/runbook.md#tasksfail
          description: Check the agent worker logs. If a model is unavailable, workflows retry until the step times out.

      - alert: CommitsAreSlow
        expr: histogram_quantile(0.99, sum by (le) (rate(orchestra_silo_commit_time_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The p99 commit latency is above one second
          runbook: docs/operations/runbook.md#commitsareslow
          description: Every durable operation waits for a commit. Check Kafka's disks and the network to the brokers.
