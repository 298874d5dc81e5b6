# The entry point for clients. Any gateway can serve any workflow, and requests need an API key. Put your own Ingress or
# load balancer in front of this service to terminate HTTPS.
apiVersion: v1
kind: Service
metadata:
  name: gateway
  labels: &labels
    app.kubernetes.io/name: gateway
spec:
  selector: *labels
  ports:
    - name: http
      port: 80
      targetPort: http
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gateway
  labels: &labels
    app.kubernetes.io/name: gateway
spec:
  # `replicas` is omitted, so that `kubectl apply` keeps the number that `kubectl scale` or an autoscaler has set.
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      terminationGracePeriodSeconds: 30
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
        - name: gateway
          image: orchestra
          args: ["gateway"]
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
              containerPort: 7601
            - name: http
              containerPort: 8080
          startupProbe:
            httpGet: &live
              path: /health/live
              port: http
            periodSeconds: 1
            failureThreshold: 60
          # A gateway is ready when it can produce to Kafka and reach a silo.
          readinessProbe:
            httpGet:
              path: /health/ready
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: *live
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # New connections arrive until every Kubernetes node has learned that this pod is terminating. There is no
          # signal for that, so wait a fixed time.
          lifecycle:
            preStop:
              exec:
                command: ["sleep", "5"]
          resources:
            requests:
              cpu: 250m
              memory: 256Mi
            limits:
              memory: 512Mi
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
  name: gateway
  labels: &labels
    app.kubernetes.io/name: gateway
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: *labels
