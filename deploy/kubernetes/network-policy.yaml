# Restricts incoming connections to the nodes. Ports that no policy lists are closed. Outgoing connections are not
# restricted, because the addresses of Kafka, the blob store, models and tools differ between installations.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nodes
spec:
  podSelector: &nodes
    matchLabels:
      app.kubernetes.io/part-of: orchestra
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: *nodes
      ports:
        - port: 7600
        - port: 7601
    # The admin API has no authentication. Change the namespace to the one that runs your Prometheus server.
    - from:
        - podSelector: *nodes
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: 7602
---
# The HTTP API requires an API key, so it accepts connections from any address. Add a `from` list to accept only your
# ingress controller and Prometheus.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: gateway
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: gateway
      app.kubernetes.io/part-of: orchestra
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 8080
