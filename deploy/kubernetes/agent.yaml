# A headless service that gives each agent worker a DNS name. The nodes do not use it, but Prometheus can.
apiVersion: v1
kind: Service
metadata:
  name: agent
  labels: &labels
    app.kubernetes.io/name: agent
spec:
  clusterIP: None
  selector: *labels
  ports:
    - name: admin
      port: 7602
      targetPort: admin
---
# Agent workers share tasks through a consumer group, so you can scale them freely:
#   kubectl -n orchestra scale statefulset agent --replicas=8
# To scale them automatically, see agent-autoscaling.yaml.
# This is a StatefulSet because a crashed worker that restarts with the same name gets its share of the tasks back
# immediately. Otherwise, its tasks wait ten seconds before they move to other workers.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: agent
  labels: &labels
    app.kubernetes.io/name: agent
spec:
  serviceName: agent
  # `replicas` is omitted, so that `kubectl apply` keeps the number that `kubectl scale` or an autoscaler has set.
  podManagementPolicy: Parallel
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/path: /metrics
        prometheus.io/port: "7602"
    spec:
      # A stopping worker needs up to agent.drain.timeout (30 s) for its running tasks, and up to 15 s to exit.
      terminationGracePeriodSeconds: 60
      # Service link variables could start with ORCHESTRA_, and nodes reject unknown variables with that prefix.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: *labels
      containers:
        - name: agent
          image: orchestra
          args: ["agent"]
          envFrom:
            - configMapRef:
                name: orchestra
            - secretRef:
                name: orchestra
            # Holds ORCHESTRA_AGENT_MODEL and the providers' keys. If it is empty, agents use the built-in model.
            - secretRef:
                name: model
          env:
            - name: ORCHESTRA_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # Port 0 advertises the port that the node listens on.
            - name: ORCHESTRA_CLUSTER_ADVERTISE
              value: "$(POD_IP):0"
          ports:
            - name: nodes
              containerPort: 7601
            - name: admin
              containerPort: 7602
          startupProbe:
            httpGet: &live
              path: /health/live
              port: admin
            periodSeconds: 1
            failureThreshold: 60
          # An agent worker is ready when it accepts tasks.
          readinessProbe:
            httpGet:
              path: /health/ready
              port: admin
            periodSeconds: 5
            timeoutSeconds: 2
          livenessProbe:
            httpGet: *live
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests:
              cpu: 250m
              memory: 256Mi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/orchestra
      volumes:
        - name: data
          emptyDir:
            sizeLimit: 16Mi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: agent
  labels: &labels
    app.kubernetes.io/name: agent
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: *labels
