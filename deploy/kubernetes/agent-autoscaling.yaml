# Scales the agent workers with KEDA 2.12 or later. kustomization.yaml does not include this file, because it needs
# KEDA's custom resource definitions. See "Autoscale the workers" in ../README.md.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: agent
  namespace: orchestra
  labels:
    app.kubernetes.io/name: agent
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: agent
  # Do not scale to zero. Only running workers report the metrics below.
  minReplicaCount: 1
  maxReplicaCount: 16
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # The queue time falls only gradually after workers have been added.
        scaleUp:
          policies:
            - type: Percent
              value: 100
              periodSeconds: 60
        # Both metrics are near zero whenever the workers keep up, even if they are busy, so remove them one at a time.
        scaleDown:
          stabilizationWindowSeconds: 300
          policies:
            - type: Pods
              value: 1
              periodSeconds: 120
  # The trigger that asks for more workers determines the number of replicas.
  triggers:
    # Asks for one worker for every 200 waiting tasks.
    - type: prometheus
      name: backlog
      metricType: AverageValue
      metadata:
        serverAddress: &prometheus http://prometheus.monitoring.svc:9090
        query: sum(orchestra_agent_backlog_tasks{pool="default"})
        threshold: "200"
        # Missing metrics are an error, so that a failed scrape does not remove workers.
        ignoreNullValues: "false"
    # Asks for more workers while tasks wait longer than 2 seconds on average. clamp_min avoids a division by zero.
    - type: prometheus
      name: queue-time
      metricType: Value
      metadata:
        serverAddress: *prometheus
        query: >-
          sum(rate(orchestra_agent_queue_time_seconds_sum{pool="default"}[2m]))
          / clamp_min(sum(rate(orchestra_agent_queue_time_seconds_count{pool="default"}[2m])), 0.001)
        threshold: "2"
        ignoreNullValues: "false"
