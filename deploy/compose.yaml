# Runs the cluster from `orchestra up` on Apache Kafka (KRaft, one broker), with a schema registry, three silos, two
# agent workers and two gateways. See README.md in this folder for instructions.
#
# The image defines the nodes' ports and the data directory. See ENV in the Dockerfile.
name: orchestra

x-node: &node
  # To run your own application, set NODE_IMAGE in deploy/.env.
  image: ${NODE_IMAGE:-orchestra:0.1.0}
  restart: unless-stopped
  # On SIGTERM, a node shuts down gracefully and a silo hands off its partitions. The process exits within 15 s.
  stop_grace_period: 20s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  depends_on: &after-kafka
    blobs-owner:
      condition: service_completed_successfully
    kafka:
      condition: service_healthy
    registry:
      condition: service_healthy

x-node-environment: &node-environment
  ORCHESTRA_KAFKA_BOOTSTRAP_SERVERS: kafka:9092
  ORCHESTRA_REGISTRY_URL: http://registry:8081
  ORCHESTRA_CLUSTER_SECRET: ${ORCHESTRA_CLUSTER_SECRET:?set it in deploy/.env as described in deploy/README.md}
  # Each silo is in its own seed list, so the first one to start forms the cluster.
  ORCHESTRA_CLUSTER_SEEDS: silo-1:7600,silo-2:7600,silo-3:7600
  # All nodes mount the volume `blobs` here.
  ORCHESTRA_BLOBS_URL: /var/lib/blobs
  # Optional. Compose reads the value from deploy/.env.
  ORCHESTRA_TRACES_ENDPOINT:

x-silo-environment: &silo-environment
  <<: *node-environment
  # 8 GiB by default. A silo's volume can grow to twice this size, and all volumes share the disk of the Docker host.
  ORCHESTRA_SILO_DISK_LIMIT_BYTES: ${ORCHESTRA_SILO_DISK_LIMIT_BYTES:-8589934592}

# Each silo needs a fixed node ID and its own volume, because it keeps its local stores in a folder named after the ID.
x-silo: &silo
  <<: *node
  command: ["silo"]

# Agent workers and gateways start after the silos are healthy, and stop before the silos do.
x-after-silos: &after-silos
  <<: *after-kafka
  silo-1:
    condition: service_healthy
  silo-2:
    condition: service_healthy
  silo-3:
    condition: service_healthy

x-gateway: &gateway
  <<: *node
  command: ["gateway"]
  depends_on: *after-silos
  tmpfs: ["/var/lib/orchestra:size=16m,uid=10001,gid=10001"]
  volumes: ["blobs:/var/lib/blobs"]
  healthcheck:
    test: ["CMD", "curl", "-fsS", "-o", "/dev/null", "http://127.0.0.1:8080/health/ready"]
    interval: 5s
    timeout: 5s
    retries: 6
    start_period: 60s

services:
  kafka:
    image: apache/kafka:4.0.0
    hostname: kafka
    restart: unless-stopped
    stop_grace_period: 30s
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_MESSAGE_MAX_BYTES: 8388608
      KAFKA_REPLICA_FETCH_MAX_BYTES: 8388608
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    volumes:
      - kafka-data:/var/lib/kafka/data
    healthcheck:
      test: ["CMD-SHELL", "/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server kafka:9092 >/dev/null"]
      interval: 10s
      timeout: 10s
      retries: 12

  registry:
    image: confluentinc/cp-schema-registry:7.8.0
    hostname: registry
    restart: unless-stopped
    depends_on:
      kafka:
        condition: service_healthy
    environment:
      SCHEMA_REGISTRY_HOST_NAME: registry
      SCHEMA_REGISTRY_LISTENERS: http://0.0.0.0:8081
      SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS: PLAINTEXT://kafka:9092
    healthcheck:
      test: ["CMD-SHELL", "curl -fsS http://localhost:8081/subjects >/dev/null"]
      interval: 5s
      timeout: 5s
      retries: 24

  # A new volume belongs to root. This service gives it to the user that the nodes run as, and then exits.
  blobs-owner:
    image: debian:bookworm-slim
    command: ["chown", "10001:10001", "/var/lib/blobs"]
    network_mode: none
    volumes: ["blobs:/var/lib/blobs"]

  silo-1:
    <<: *silo
    # Only this service builds the shared image, because concurrent builds of the same image conflict.
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment:
      <<: *silo-environment
      ORCHESTRA_NODE_ID: silo-1
    volumes: ["silo-1-data:/var/lib/orchestra", "blobs:/var/lib/blobs"]

  silo-2:
    <<: *silo
    environment:
      <<: *silo-environment
      ORCHESTRA_NODE_ID: silo-2
    volumes: ["silo-2-data:/var/lib/orchestra", "blobs:/var/lib/blobs"]

  silo-3:
    <<: *silo
    environment:
      <<: *silo-environment
      ORCHESTRA_NODE_ID: silo-3
    volumes: ["silo-3-data:/var/lib/orchestra", "blobs:/var/lib/blobs"]

  # Each agent worker takes its node ID from its container, so `--scale agent=5` adds more workers.
  agent:
    <<: *node
    command: ["agent"]
    # A stopping worker needs up to agent.drain.timeout (30 s) for its running tasks, and up to 15 s to exit.
    stop_grace_period: 60s
    depends_on: *after-silos
    deploy:
      replicas: 2
    tmpfs: ["/var/lib/orchestra:size=16m,uid=10001,gid=10001"]
    volumes: ["blobs:/var/lib/blobs"]
    environment:
      <<: *node-environment
      # Optional. Compose reads the value from deploy/.env.
      ORCHESTRA_AGENT_MODEL:
      OPENAI_API_KEY: ${OPENAI_API_KEY:-}
      OPENAI_BASE_URL: ${OPENAI_BASE_URL:-}
      OPENAI_MODEL: ${OPENAI_MODEL:-}
      ANTHROPIC_API_KEY: ${ANTHROPIC_API_KEY:-}
      ANTHROPIC_BASE_URL: ${ANTHROPIC_BASE_URL:-}
      ANTHROPIC_MODEL: ${ANTHROPIC_MODEL:-}

  # The gateways are the only nodes with published ports. They bind to localhost unless you set GATEWAY_ADDRESS, and
  # they require API keys.
  gateway-1:
    <<: *gateway
    environment:
      <<: *node-environment
      ORCHESTRA_NODE_ID: gateway-1
    ports: ["${GATEWAY_ADDRESS:-127.0.0.1}:${GATEWAY_1_PORT:-8080}:8080"]

  gateway-2:
    <<: *gateway
    environment:
      <<: *node-environment
      ORCHESTRA_NODE_ID: gateway-2
    ports: ["${GATEWAY_ADDRESS:-127.0.0.1}:${GATEWAY_2_PORT:-8082}:8080"]

  # The following services start only with `--profile monitoring`.
  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command: ["--config.file=/etc/orchestra/prometheus.yml", "--storage.tsdb.path=/prometheus"]
    volumes:
      - ./monitoring:/etc/orchestra:ro
      - prometheus-data:/prometheus
    ports: ["127.0.0.1:9090:9090"]

  blackbox:
    profiles: [monitoring]
    image: prom/blackbox-exporter:v0.27.0
    restart: unless-stopped

  collector:
    profiles: [monitoring]
    image: otel/opentelemetry-collector:0.131.0
    restart: unless-stopped
    command: ["--config=/etc/orchestra/collector.yaml"]
    volumes: ["./monitoring:/etc/orchestra:ro"]

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    volumes: ["./monitoring/grafana:/etc/grafana/provisioning:ro"]
    ports: ["127.0.0.1:3000:3000"]

volumes:
  blobs:
  kafka-data:
  prometheus-data:
  silo-1-data:
  silo-2-data:
  silo-3-data:
