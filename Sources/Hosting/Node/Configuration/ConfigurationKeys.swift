import Foundation
import OrchestraAgents
package import OrchestraCore
import OrchestraGrains
import OrchestraModels
package import OrchestraTransport

private let nodes = ["up", "broker", "silo", "agent", "gateway"]
private let kafkaUsers = ["up", "silo", "agent", "gateway"]
private let members = ["silo", "agent", "gateway", "member"]
private let networkUsers = ["up", "silo", "agent", "gateway", "member", "call"]
private let registryUsers = ["up", "silo", "agent", "gateway", "schemas"]

@Sendable private func isNodeID(_ text: String) -> Bool {
    (1...64).contains(text.utf8.count)
        && text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "._-".contains($0)) }
}

/// The table of all configuration keys. Flags, environment variables, `orchestra.json`, validation and `orchestra
/// config` are all derived from it.
///
/// Each stored property is a key. Access a key as if it were static: `ConfigurationKeys.siloPartitions`.
@dynamicMemberLookup
package struct ConfigurationKeys: Sendable {

    // MARK: Data directory and node identity

    package let dataDirectory = ConfigurationKey<String>.text(
        "data.dir", default: ".orchestra", allowed: "a directory, which is created if it is missing",
        usedBy: nodes + ["run", "call", "schemas"],
        help: "The directory for data that outlives a node: the local broker's database, logs and node generations.")
    package let nodeID = ConfigurationKey<String>.text(
        "node.id", allowed: "1 to 64 of the characters A-Z a-z 0-9 . _ -", usedBy: members,
        help: "The name of this node, which must be unique in the cluster. The default is the role followed by the "
            + "host name. Under `up`, it is the role followed by a number.",
        isValid: isNodeID)

    // MARK: Kafka and the registry

    package let kafkaBootstrapServers = ConfigurationKey<String>.text(
        "kafka.bootstrap.servers", allowed: "host:port, or several separated by commas", usedBy: kafkaUsers,
        help: "The bootstrap servers of the Kafka cluster. If this is not set, `up` starts a local broker, and a "
            + "separately started node connects to 127.0.0.1:9092.",
        isValid: { text in
            text.split(separator: ",", omittingEmptySubsequences: false)
                .allSatisfy { (HostAndPort(String($0))?.port ?? 0) > 0 }
        })
    package let topicReplication = ConfigurationKey<Int>.integer(
        "kafka.topic.replication", in: -1...7, default: -1, usedBy: ["up", "silo"],
        help: "The replication factor of topics that a silo creates. -1 uses the broker's default.")
    let kafkaPrefix = ConfigurationKey<String>.text(
        "kafka.prefix", allowed: "empty, or up to 100 of the characters A-Z a-z 0-9 . _ -", usedBy: registryUsers,
        help: "The prefix of the runtime's topics, consumer groups, transactional IDs and schema subjects, which lets "
            + "several clusters share one Kafka. It must be the same on every node. Application streams are not "
            + "prefixed. The default is cluster.name followed by a dot, or empty if cluster.name is orchestra.",
        isValid: { $0.count <= 100 && $0.allSatisfy(ClusterNames.isAllowed) })
    package let registryURL = ConfigurationKey<String>.url(
        "registry.url", usedBy: registryUsers,
        help: "The URL of the Confluent-compatible schema registry. If this is not set, `up` starts a local registry, "
            + "and a separately started node connects to http://127.0.0.1:8081.")
    package let registryUsername = ConfigurationKey<String>.text(
        "registry.username", usedBy: registryUsers, help: "The user name for basic authentication with the registry.")
    package let registryPassword = ConfigurationKey<String>.text(
        "registry.password", isSecret: true, usedBy: registryUsers,
        help: "The password for basic authentication with the registry.")
    package let brokerListen = ConfigurationKey<HostAndPort>.address(
        "broker.listen", default: "127.0.0.1:9092", usedBy: ["up", "broker"],
        help: "The address on which the local broker accepts Kafka connections.")
    package let brokerFsync = ConfigurationKey<String>.choice(
        "broker.fsync", of: ["off", "on"], default: "off", usedBy: ["up", "broker"],
        help: "Whether the local broker flushes each commit to disk before it acknowledges it. With on, commits are "
            + "slower but survive a power failure. With off, acknowledged commits still survive a process crash.")
    let brokerTransactionalIDExpiration = ConfigurationKey<Duration>.duration(
        "broker.transactional.id.expiration", in: .seconds(1)...(.seconds(366 * 86_400)), default: "7d",
        usedBy: ["up", "broker"],
        help: "How long the local broker keeps an unused transactional ID, like Kafka's "
            + "transactional.id.expiration.ms.")
    package let registryListen = ConfigurationKey<HostAndPort>.address(
        "registry.listen", default: "127.0.0.1:8081", usedBy: ["up", "broker"],
        help: "The address on which the local schema registry listens.")

    // MARK: Node-to-node communication

    let clusterName = ConfigurationKey<String>.text(
        "cluster.name", default: "orchestra", allowed: "1 to 100 bytes of text", usedBy: networkUsers + ["schemas"],
        help: "The name of this node's cluster. Nodes reject connections from other clusters, and each cluster has its "
            + "own topic names (see kafka.prefix).",
        isValid: { (1...100).contains($0.utf8.count) })
    package let clusterSecret = ConfigurationKey<String>.text(
        "cluster.secret", allowed: "at least \(ClusterSecret.minimumLength) bytes of text, the same on every node",
        isSecret: true, usedBy: networkUsers,
        help: "The shared secret with which nodes authenticate each other. It is never sent over the network. A node "
            + "that listens on a non-loopback address needs this secret or TLS certificates. Prefer "
            + "ORCHESTRA_CLUSTER_SECRET to a flag, because other users can read command lines.",
        isValid: { ClusterSecret($0) != nil })
    let clusterAdvertise = ConfigurationKey<HostAndPort>.optionalAddress(
        "cluster.advertise", usedBy: members,
        help: "The address that other nodes use to reach this node, if it differs from the listening address, for "
            + "example behind a port mapping. By default, a node that listens on 0.0.0.0 advertises the address of its "
            + "first network interface.")
    package let clusterSeeds = ConfigurationKey<[HostAndPort]>.optionalAddresses(
        "cluster.seeds", usedBy: members,
        help: "The nodes that this node contacts to join the cluster. One reachable seed is enough. A silo starts a "
            + "new cluster if it has no seeds, or if it is a seed itself and finds no other node. By default, a worker "
            + "uses 127.0.0.1:7600 and a gateway uses gateway.silos.")
    package let clusterJoinDNS = ConfigurationKey<[HostAndPort]>.optionalAddresses(
        "cluster.join.dns", usedBy: members,
        help: "A DNS name and port whose addresses are all seeds, such as a Kubernetes headless service. The name is "
            + "resolved on every attempt to join. It must include nodes that are not ready yet.")
    package let clusterListen = ConfigurationKey<HostAndPort>.address(
        "cluster.listen", default: "127.0.0.1:0", usedBy: ["agent", "gateway", "member"],
        help: "The address on which a worker or gateway accepts failure detection probes from other nodes. In a "
            + "cluster with several machines, use 0.0.0.0:0 or a fixed port. Silos use silo.listen instead.")
    package let adminListen = ConfigurationKey<HostAndPort>.address(
        "admin.listen", default: "127.0.0.1:0", usedBy: ["silo", "agent", "member", "broker"],
        help: "The address on which nodes other than gateways serve GET /metrics, /v1/cluster/members, /health/live "
            + "and /health/ready.")
    package let clusterTLSCertificate = ConfigurationKey<String>.text(
        "cluster.tls.certificate", allowed: "a PEM file", usedBy: networkUsers,
        help: "This node's certificate for TLS between nodes. Requires cluster.tls.key and cluster.tls.trust.")
    let clusterTLSKey = ConfigurationKey<String>.text(
        "cluster.tls.key", allowed: "a PEM file", usedBy: networkUsers,
        help: "The private key for cluster.tls.certificate.")
    let clusterTLSTrust = ConfigurationKey<String>.text(
        "cluster.tls.trust", allowed: "a PEM file", usedBy: networkUsers,
        help: "The CA certificates that sign the nodes' certificates. Both peers must present a certificate.")

    // MARK: Roles

    package let siloListen = ConfigurationKey<HostAndPort>.address(
        "silo.listen", default: "127.0.0.1:7600", usedBy: ["up", "silo"],
        help: "The address on which a silo accepts calls from other nodes.")
    package let siloPartitions = ConfigurationKey<Int>.integer(
        "silo.partitions", in: 1...1024, default: 16, usedBy: ["up", "silo", "agent", "gateway"],
        help: "The number of partitions in the cluster's topics. It cannot change after the topics are created. A silo "
            + "that finds a different count exits with an error.")
    let siloStateBytes = ConfigurationKey<Int>.integer(
        "silo.state.limit.bytes", in: (1 << 20)...(1 << 40), default: 96 << 20, usedBy: ["up", "silo"],
        help: "The size of a silo's cache of grains in memory, in bytes. The other grains are on its disk, in data.dir."
    )
    let siloDiskBytes = ConfigurationKey<Int>.integer(
        "silo.disk.limit.bytes", in: (1 << 20)...(1 << 50), default: 64 << 30, usedBy: ["up", "silo"],
        help:
            "The maximum size of the grain state on one silo, standbys included, in bytes. Above this limit, the silo "
            + "accepts no new work until its state shrinks.")
    let siloRestoreRate = ConfigurationKey<Int>.integer(
        "silo.restore.rate.bytes", in: 0...(1 << 40), default: 128 << 20, usedBy: ["up", "silo"],
        help: "The maximum rate, in bytes per second, at which a silo reads changelogs when it takes over a partition "
            + "or becomes its standby. 0 sets no limit.")
    let siloStandbys = ConfigurationKey<Int>.integer(
        "silo.standbys", in: 0...7, default: 1, usedBy: ["up", "silo"],
        help: "The number of standby silos that follow each partition's changelog for fast failover. It must be the "
            + "same on all silos. With 0, a new owner reads the changelog from the beginning.")
    let siloIdleTime = ConfigurationKey<Duration>.duration(
        "silo.idle.time", in: .seconds(1)...(.seconds(366 * 86_400)), default: "15m", usedBy: ["up", "silo"],
        help: "How long an idle grain stays activated. After that, a durable grain keeps only its encoded state, and "
            + "an in-memory grain is discarded.")
    let siloInputGaps = ConfigurationKey<String>.choice(
        "silo.input.gaps", of: ["refuse", "accept"], default: "refuse", usedBy: ["up", "silo"],
        help: "The behavior of a partition when Kafka has deleted input records that it has not read. With refuse, the "
            + "partition does not start. With accept, it skips the deleted records, which are lost.")
    let workflowRetention = ConfigurationKey<Duration>.duration(
        "silo.workflow.retention", in: .seconds(1)...(.seconds(366 * 86_400)), default: "7d", usedBy: ["up", "silo"],
        help: "How long a finished workflow remains available for queries.")
    let conversationRetention = ConfigurationKey<Duration>.duration(
        "silo.conversation.retention", in: .seconds(1)...(.seconds(3_660 * 86_400)), default: nil,
        usedBy: ["up", "silo"],
        help: "How long a conversation is kept after its last answer. By default, it is kept until it is deleted.")
    package let purgeTime = ConfigurationKey<Duration>.duration(
        "data.purge.time", in: .seconds(300)...(.seconds(366 * 86_400)), default: nil,
        usedBy: ["up", "silo", "restore"],
        help: "The time within which deleted data leaves the topics, local stores and blobs. It applies to topics when "
            + "they are created, and the default is 90d. Unprocessed work must not wait for more than a third of it.")
    let siloServiceUser = ConfigurationKey<String>.text(
        "silo.service.user", default: "kafka", usedBy: ["up", "silo", "agent"],
        help: "The user name under which work runs when a record in a Kafka topic starts it.")
    let siloServiceGroups = ConfigurationKey<String>.text(
        "silo.service.groups", allowed: "names, separated by commas", usedBy: ["up", "silo", "agent"],
        help: "The groups of silo.service.user.")
    let tenantBytes = ConfigurationKey<PerTenant>.perTenant(
        "quota.tenant.bytes", example: "500000000,acme=2000000000", usedBy: ["up", "silo"],
        help: "The maximum size of each tenant's state on one silo, in bytes. The default is a quarter of "
            + "silo.disk.limit.bytes.")
    let tenantGrainBytes = ConfigurationKey<PerTenant>.perTenant(
        "quota.tenant.grain.bytes", example: "67108864,acme=268435456", usedBy: ["up", "silo"],
        help:
            "The size of the history or the lists at which a tenant's workflow, conversation or grain accepts no more "
            + "input, in bytes. At twice this size, a workflow is suspended. The default is 64 MiB.")
    let tenantReplyBytes = ConfigurationKey<PerTenant>.perTenant(
        "quota.tenant.reply.bytes", example: "268435456,acme=536870912", usedBy: ["up", "silo"],
        help: "The size of the replies that one silo keeps in memory to deduplicate each tenant's commands, in bytes. "
            + "Replies to commands with an idempotency key can take this size, and other replies half of it. The "
            + "default is 256 MiB.")
    let tenantSchedules = ConfigurationKey<PerTenant>.perTenant(
        "quota.tenant.schedules", example: "100,acme=5000", usedBy: ["up", "silo"],
        help: "The number of active schedules that each tenant may have. The default is one for every 2 MiB of "
            + "silo.disk.limit.bytes, and at least 10.")
    let tenantTasks = ConfigurationKey<PerTenant>.perTenant(
        "quota.tenant.tasks", example: "1000,acme=10000", usedBy: ["up", "silo"],
        help: "The number of tasks that each tenant may have in flight on one silo. A task counts until its result "
            + "arrives, for at most 10 seconds. Further tasks wait in their workflows. The default is 1000.")
    let tenantCachedSteps = ConfigurationKey<PerTenant>.perTenant(
        "quota.tenant.cached.steps", example: "15000,acme=100000", usedBy: ["up", "silo"],
        help:
            "The number of pending steps that each tenant's workflows may keep in the memory of one silo. Each 16 KiB "
            + "of inputs and results counts as a step. Workflows beyond it are replayed when they are needed. "
            + "The default is 15000.")
    package let gatewayListen = ConfigurationKey<HostAndPort>.address(
        "gateway.listen", default: "127.0.0.1:8080", usedBy: ["up", "gateway"],
        help: "The address on which a gateway serves the HTTP API.")
    package let gatewaySilos = ConfigurationKey<[HostAndPort]>.addresses(
        "gateway.silos", default: "127.0.0.1:7600", usedBy: ["gateway"],
        help: "The silos that a gateway uses as seeds. The gateway also sends workflow queries to them until it has "
            + "joined the cluster. Not needed if cluster.seeds or cluster.join.dns is set.")
    package let gatewayAuthMode = ConfigurationKey<String>.choice(
        "gateway.auth.mode", of: ["auto", "required", "open"], default: "auto", usedBy: ["up", "gateway"],
        help: "Whether callers need an API key (see `keys create`). With auto, a key is required if the gateway "
            + "listens on a non-loopback address. With open, every caller has full access without a key, so use it "
            + "only on trusted networks.")
    let gatewayKey = ConfigurationKey<String>.text(
        "gateway.key", isSecret: true, usedBy: ["run", "cluster"],
        help: "The API key that `run` and `cluster` send to the gateway.")
    let gatewayJWTKeys = ConfigurationKey<String>.text(
        "gateway.jwt.keys", allowed: "an https:// URL (http:// only for loopback), or a file",
        usedBy: ["up", "gateway"],
        help: "The location of a token issuer's public keys, as a JSON Web Key Set. The gateway accepts the issuer's "
            + "JWTs in place of API keys. The `sub` claim names the caller, and `scope`, `groups` and `tenant` set its "
            + "permissions. Requires gateway.jwt.issuer and gateway.jwt.audience."
    ) { location in
        guard location.contains("://") else { return !location.isEmpty }
        // An attacker who could change the keys in transit could forge any token.
        guard let url = URL(string: location), let host = url.host() else { return false }
        return url.scheme == "https" || url.scheme == "http" && host.isLoopbackHost
    }
    let gatewayJWTIssuer = ConfigurationKey<String>.text(
        "gateway.jwt.issuer", usedBy: ["up", "gateway"], help: "The required `iss` claim of JWTs.")
    let gatewayJWTAudience = ConfigurationKey<String>.text(
        "gateway.jwt.audience", usedBy: ["up", "gateway"], help: "The value that a JWT's `aud` claim must contain.")
    package let gatewayTLSCertificate = ConfigurationKey<String>.text(
        "gateway.tls.certificate", allowed: "a PEM file", usedBy: ["up", "gateway"],
        help: "The gateway's certificate, followed by any intermediate certificates. Setting it enables HTTPS. "
            + "Requires gateway.tls.key.")
    let gatewayTLSKey = ConfigurationKey<String>.text(
        "gateway.tls.key", allowed: "a PEM file", usedBy: ["up", "gateway"],
        help: "The private key for gateway.tls.certificate.")
    let gatewayRate = ConfigurationKey<Int>.integer(
        "gateway.rate", in: 0...1_000_000, default: 0, usedBy: ["up", "gateway"],
        help: "The number of requests per second that each caller may send to one gateway. Callers are identified by "
            + "API key, or by address if they have no key. 0 sets no limit.")
    let gatewayHosts = ConfigurationKey<[String]>.list(
        "gateway.hosts", allowed: "names, separated by commas", usedBy: ["up", "gateway"],
        help: "The host names, besides localhost, at which browsers may call a gateway that requires no API key.")
    let gatewayOrigins = ConfigurationKey<[String]>.list(
        "gateway.cors.origins", allowed: "origins such as https://desk.example.com, separated by commas",
        usedBy: ["up", "gateway"], help: "The origins that may send cross-origin (CORS) requests to a gateway.",
        isValid: { $0.contains("://") && !$0.hasSuffix("/") })
    package let agentPool = ConfigurationKey<AgentPool>.pool(
        "agent.pool", usedBy: ["agent"],
        help: "The pool whose agents and activities this worker runs. `up` starts workers for every pool.")
    package let agentConcurrency = ConfigurationKey<Int>.integer(
        "agent.concurrency", in: 1...100_000, default: nil, usedBy: ["up", "agent"],
        help: "The maximum number of tasks that one worker runs concurrently for each agent or activity that declares "
            + "no limit. The default is 4096 for an agent and 256 for an activity.")
    package let agentDrainTimeout = ConfigurationKey<Duration>.duration(
        "agent.drain.timeout", in: .seconds(1) ... .seconds(86_400), default: "30s", usedBy: ["up", "agent"],
        help: "The time that a stopping worker waits for its running tasks. Tasks that take longer run again on "
            + "another worker.")
    let agentModel = ConfigurationKey<String>.text(
        "agent.model", allowed: "a name from model.NAME.*, PROVIDER:MODEL, a model's id, or local",
        usedBy: ["up", "agent"],
        help: "The model for agents that do not choose one, for example ollama:qwen3. The default is the model named "
            + "default, or else the one that the OPENAI_* or ANTHROPIC_* variables select, or else the only named "
            + "model. Without any of these, the built-in model \"local\" is used.")
    let agentEmbeddingModel = ConfigurationKey<String>.text(
        "agent.embedding.model", allowed: "a name from model.NAME.*, PROVIDER:MODEL, or a model's id",
        usedBy: ["up", "agent"],
        help: "The embedding model for memory and knowledge, for example ollama:nomic-embed-text. Without it, they are "
            + "searched by keywords only.")
    let agentPrices = ConfigurationKey<[String]>.list(
        "agent.prices",
        allowed: "MODEL=INPUT/OUTPUT[/CACHE_READ[/CACHE_WRITE]] per million tokens, separated by commas",
        usedBy: ["up", "agent"],
        help: "The model prices that spending limits are based on, for example gpt-4o-mini=0.15/0.60/0.075.",
        isValid: { ModelPrices([$0]) != nil })
    let agentRate = ConfigurationKey<Int>.integer(
        "agent.requests.per.minute", in: 0...1_000_000, default: 0, usedBy: ["up", "agent"],
        help: "The number of model requests per minute that all workers together may send. 0 sets no limit.")
    let agentTenantRate = ConfigurationKey<Int>.integer(
        "agent.tenant.requests.per.minute", in: 0...1_000_000, default: 0, usedBy: ["up", "agent"],
        help: "The number of model requests per minute that all workers together may send for one tenant. 0 sets no "
            + "limit.")
    let agentTenantBudget = ConfigurationKey<PerTenant>.perTenant(
        "agent.tenant.budget.limit", example: "50,acme=500", usedBy: ["up", "agent"],
        help:
            "The amount that all model requests of one tenant may cost in a period, in whole units of the currency of "
            + "agent.prices. By default, there is no limit.")
    let agentTenantBudgetPeriod = ConfigurationKey<Duration>.duration(
        "agent.tenant.budget.period", in: .minutes(1) ... .days(366), default: "30d", usedBy: ["up", "agent"],
        help: "The length of the sliding window in which spending counts toward agent.tenant.budget.limit.")
    let agentInternalHosts = ConfigurationKey<[String]>.list(
        "agent.internal.hosts", allowed: "names, separated by commas", usedBy: ["up", "agent"],
        help: "The host names of MCP servers (agent.mcp.NAME) that may resolve to a private address. By default, only "
            + "localhost and literal IP addresses may be private.")
    package let agentPrompts = ConfigurationKey<String>.text(
        "agent.prompts", allowed: "a directory", usedBy: ["up", "agent"],
        help: "A directory of additional prompt functions, laid out as Plugin/Function/skprompt.txt.")

    let webhookInternalHosts = ConfigurationKey<[String]>.list(
        "webhooks.internal.hosts", allowed: "HOST or HOST:PORT, separated by commas",
        usedBy: ["up", "agent", "gateway"],
        help: "The hosts with a private or loopback address to which subscriptions may send webhooks. Every user can "
            + "then send POST requests to them. By default, webhooks go only to public addresses.")

    // MARK: Blobs

    let blobsURL = ConfigurationKey<String>.text(
        "blobs.url", allowed: "a directory, or s3://BUCKET/PREFIX", usedBy: kafkaUsers,
        help: "The store for attachments and for inputs and results above 700 kB. All nodes must use the same store. "
            + "The default is the folder blobs in data.dir, which suits only a cluster on one machine.",
        isValid: {
            $0.contains("://") ? $0.wholeMatch(of: /s3:\/\/[a-z0-9.-]+(\/[A-Za-z0-9._\/-]*)?/) != nil : !$0.isEmpty
        })
    let blobsEndpoint = ConfigurationKey<String>.url(
        "blobs.s3.endpoint", usedBy: kafkaUsers,
        help: "The URL of an S3-compatible server. The default is Amazon S3.")
    let blobsRegion = ConfigurationKey<String>.text(
        "blobs.s3.region", usedBy: kafkaUsers,
        help: "The bucket's region. The default is AWS_REGION, or else us-east-1.")
    let blobsAccessKey = ConfigurationKey<String>.text(
        "blobs.s3.access.key", usedBy: kafkaUsers, help: "The access key id for S3. The default is AWS_ACCESS_KEY_ID.")
    let blobsSecretKey = ConfigurationKey<String>.text(
        "blobs.s3.secret.key", isSecret: true, usedBy: kafkaUsers,
        help: "The secret access key for S3. The default is AWS_SECRET_ACCESS_KEY.")
    let blobsGracePeriod = ConfigurationKey<Duration>.duration(
        "blobs.grace.period", in: .seconds(1)...(.seconds(366 * 86_400)), default: "1d", usedBy: ["up", "silo"],
        help: "How long a blob is kept while no workflow or effect record refers to it.")
    let blobsMemoryBytes = ConfigurationKey<Int>.integer(
        "blobs.memory.bytes", in: (1 << 20)...(1 << 40), default: BlobMemoryBudget.defaultLimit,
        usedBy: ["up", "silo", "gateway", "agent"],
        help: "The total size of the blobs that a node has in memory, in bytes. A tenant can use half of it.")
    let tenantBlobBytes = ConfigurationKey<PerTenant>.perTenant(
        "quota.tenant.blob.bytes", example: "1000000000,acme=50000000000", usedBy: ["up", "silo"],
        help: "The maximum total size of each tenant's blobs, in bytes. The default is 10 GiB.")

    // MARK: Logs and traces

    let tracesEndpoint = ConfigurationKey<String>.url(
        "traces.endpoint", usedBy: ["up", "silo", "agent", "gateway"],
        help: "The OpenTelemetry collector that receives workflow traces as OTLP over HTTP, for example "
            + "http://127.0.0.1:4318.")

    package let logLevel = ConfigurationKey<String>.choice(
        "log.level", of: ["trace", "debug", "info", "notice", "warning", "error", "critical"], default: "info",
        usedBy: nodes, help: "The minimum severity of the messages that are logged.")
    package let logFormat = ConfigurationKey<String>.choice(
        "log.format", of: ["human", "json"], default: "human", usedBy: nodes,
        help: "The log format: human-readable text, or one JSON object per line.")

    /// An open-ended group of keys that share a prefix, such as `kafka.properties.*`.
    package struct Family: Sendable {
        package let prefix: String
        /// The text that replaces `_` when an environment variable's name is converted to a key.
        let separator: String
        package let help: String
        package let example: String
        package let usedBy: [String]
        /// Returns whether the part of a key after the prefix is valid.
        let isName: @Sendable (_ rest: String) -> Bool
        package let allowed: String
        let isAllowed: @Sendable (String) -> Bool

        func contains(_ key: String) -> Bool { key.hasPrefix(prefix) && isName(String(key.dropFirst(prefix.count))) }

        func description(of key: String) -> ConfigurationKeyDescription {
            ConfigurationKeyDescription(
                name: key, fileType: .text, defaultText: nil, allowed: allowed,
                isSecret: Secrets.isSecretName(key) || prefix == "model." && key.hasSuffix(".key"),
                help: help,
                usedBy: usedBy, isAllowed: isAllowed)
        }
    }

    /// The librdkafka properties. librdkafka validates their values. Their names contain dots but no underscores.
    static let kafkaProperties = Family(
        prefix: "kafka.properties.", separator: ".", help: "Kafka client properties, which are passed to librdkafka.",
        example: "kafka.properties.security.protocol=SASL_SSL", usedBy: kafkaUsers, isName: { !$0.isEmpty },
        allowed: "the values listed in librdkafka's CONFIGURATION.md", isAllowed: { _ in true })
    static let mcpServers = Family(
        prefix: "agent.mcp.", separator: "-",
        help: "The Model Context Protocol (MCP) servers whose tools agents can use. Each value is a command line, or a "
            + "URL with an optional token before an @.",
        example: "agent.mcp.time='uvx mcp-server-time'", usedBy: ["up", "agent"],
        isName: { !$0.isEmpty && $0.allSatisfy { $0.isASCII && ($0.isLowercase || $0.isNumber || $0 == "-") } },
        allowed: "https://[TOKEN@]HOST/PATH, or a command line", isAllowed: { !$0.isEmpty })
    static let models = Family(
        prefix: "model.", separator: ".",
        help: "The models that agents can choose by name, as model.NAME.FIELD. The fields are "
            + "\(ModelSettings.fields.joined(separator: ", ")).",
        example: "model.fast.provider=groq", usedBy: ["up", "agent"],
        isName: { rest in
            let parts = rest.split(separator: ".", maxSplits: 1, omittingEmptySubsequences: false)
            return parts.count == 2 && mcpServers.isName(String(parts[0]))
                && ModelSettings.fields.contains(String(parts[1]))
        }, allowed: "the values listed in docs/guides/models.md", isAllowed: { !$0.isEmpty })
    static let extensions = Family(
        prefix: "extension.", separator: ".",
        help: "The settings of gateway extensions, as extension.NAME.KEY. See docs/guides/discord.md for those of the "
            + "built-in Discord extension.",
        example: "extension.discord.agent=desk", usedBy: ["up", "gateway"],
        isName: { $0.wholeMatch(of: /[a-z0-9]+(\.[a-z0-9]+)+/) != nil }, allowed: "text", isAllowed: { !$0.isEmpty })

    package static let families = [kafkaProperties, mcpServers, models, extensions]

    /// Every key with a fixed name, in the order in which `orchestra config` prints them.
    package static let all = Mirror(reflecting: table).children.compactMap { $0.value as? any DescribedKey }.map(
        \.description)

    private static let table = ConfigurationKeys()

    package static subscript<Value>(dynamicMember key: KeyPath<ConfigurationKeys, ConfigurationKey<Value>>)
        -> ConfigurationKey<Value>
    { table[keyPath: key] }
}
