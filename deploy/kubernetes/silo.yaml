# Silos discover each other through this service. It includes pods that are not ready, because a silo must join the
# cluster before it can become ready.
apiVersion: v1
kind: Service
metadata:
  name: silo
  labels: &labels
    app.kubernetes.io/name: silo
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    - name: nodes
      port: 7600
      targetPort: nodes
    - name: admin
      port: 7602
      targetPort: admin
---
# The pod name is the node ID. A restarted silo gets the same name and volume, so it finds its local stores and reads
# only the newest part of the changelog. If the volume is lost, the silo rebuilds the stores from Kafka.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: silo
  labels: &labels
    app.kubernetes.io/name: silo
spec:
  serviceName: silo
  # `replicas` is omitted, so that `kubectl apply` keeps the number that `kubectl scale` or an autoscaler has set.
  # Start all pods concurrently. Rolling updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # Give the partitions time to settle before a rolling update stops the next silo.
  minReadySeconds: 5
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
      # Covers the preStop hook below (at most 30 s) and the shutdown after SIGTERM (at most 15 s).
      terminationGracePeriodSeconds: 60
      # Service link variables could start with ORCHESTRA_, and nodes reject unknown variables with that prefix.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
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
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: *labels
      containers:
        - name: silo
          image: orchestra
          args: ["silo"]
          envFrom:
            - configMapRef:
                name: orchestra
            - secretRef:
                name: orchestra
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
              containerPort: 7600
            - name: admin
              containerPort: 7602
          startupProbe:
            httpGet: &live
              path: /health/live
              port: admin
            periodSeconds: 1
            failureThreshold: 60
          # A silo is ready when it serves its assigned partitions.
          readinessProbe:
            httpGet:
              path: /health/ready
              port: admin
            periodSeconds: 5
            timeoutSeconds: 2
          # The threshold is generous, because waiting for a briefly slow silo costs less than moving its partitions.
          livenessProbe:
            httpGet: *live
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # The hook hands off the silo's partitions and returns when they have moved. The silo keeps serving each
          # partition until then. If the hook fails because no other silo is available, the silo hands off what it can
          # on SIGTERM. The command uses a shell because Kubernetes does not expand variables in hooks. Every
          # application image names its executable `orchestra`.
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - exec orchestra cluster drain "$ORCHESTRA_NODE_ID" --silo "$POD_IP:7600" --timeout 30
          # There is no CPU limit, because a throttled silo looks like a failed silo to its peers.
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
            limits:
              memory: 3Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/orchestra
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        # The claim uses the default storage class. Set storageClassName to choose a class of SSD block volumes.
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            # Keep this at twice ORCHESTRA_SILO_DISK_LIMIT_BYTES in orchestra.env.
            storage: 32Gi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: silo
  labels: &labels
    app.kubernetes.io/name: silo
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: *labels
