import Metrics

/// The broker's metrics, created once at startup.
struct BrokerMetrics {
    let requests: [APIKey: Counter]
    /// The time from receiving a complete request to responding to it, per API.
    let latencies: [APIKey: Metrics.Timer]
    let receivedBytes = Counter(label: "orchestra_broker_received_bytes_total")
    let sentBytes = Counter(label: "orchestra_broker_sent_bytes_total")
    let producedBytes = Counter(label: "orchestra_broker_produced_bytes_total")
    let producedRecords = Counter(label: "orchestra_broker_produced_records_total")
    let fetchedBytes = Counter(label: "orchestra_broker_fetched_bytes_total")
    let rejectedBatches = Counter(label: "orchestra_broker_refused_batches_total")
    let rejectedConnections = Counter(label: "orchestra_broker_refused_connections_total")
    let connections = Gauge(label: "orchestra_broker_connections")

    let openTransactions = Gauge(label: "orchestra_broker_open_transactions")

    init() {
        requests = Dictionary(
            uniqueKeysWithValues: KafkaAPI.all.map { api in
                (api.key, Counter(label: "orchestra_broker_requests_total", dimensions: [("api", "\(api.key)")]))
            })
        latencies = Dictionary(
            uniqueKeysWithValues: KafkaAPI.all.map { api in
                (
                    api.key,
                    Metrics.Timer(label: "orchestra_broker_request_seconds", dimensions: [("api", "\(api.key)")])
                )
            })
    }
}

/// The metrics for group commits.
struct CommitMetrics {
    let duration = Metrics.Timer(label: "orchestra_broker_commit_seconds")
    /// The number of changes in each SQLite transaction.
    let groupSize = Recorder(label: "orchestra_broker_commit_changes")
}
