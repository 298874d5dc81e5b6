internal import Foundation
internal import Metrics
internal import OrchestraCore
internal import Synchronization

/// Turns librdkafka's statistics (`statistics.interval.ms`, every 10 s by default) into metrics.
///
/// | metric | kind | dimensions |
/// |---|---|---|
/// | `kafka.client.queued.records`, `kafka.client.queued.bytes` | gauge | client |
/// | `kafka.client.sent.bytes`, `kafka.client.received.bytes` | counter | client |
/// | `kafka.broker.rtt.seconds` (99th percentile) | gauge | client, broker |
/// | `kafka.consumer.lag.records`, `kafka.consumer.queued.records` | gauge | client, topic, partition |
final class StatisticsReporter: Sendable {
    private struct Snapshot: Decodable {
        struct Window: Decodable {
            var p99: Int64
        }
        struct Broker: Decodable {
            var nodeid: Int32
            var rtt: Window?
        }
        struct Partition: Decodable {
            var consumerLag: Int64?
            var fetchqCnt: Int64?
            var desired: Bool?

            enum CodingKeys: String, CodingKey {
                case consumerLag = "consumer_lag"
                case fetchqCnt = "fetchq_cnt"
                case desired
            }
        }
        struct Topic: Decodable {
            var partitions: [String: Partition]?
        }
        var msgCnt: Int64?
        var msgSize: Int64?
        var txBytes: Int64?
        var rxBytes: Int64?
        var brokers: [String: Broker]?
        var topics: [String: Topic]?

        // Explicit keys are cheaper than a key decoding strategy, which would convert thousands of unused names.
        enum CodingKeys: String, CodingKey {
            case msgCnt = "msg_cnt"
            case msgSize = "msg_size"
            case txBytes = "tx_bytes"
            case rxBytes = "rx_bytes"
            case brokers, topics
        }
    }

    private struct Handlers {
        var gauges: [String: Gauge] = [:]
        var counters: [String: (counter: Counter, last: Int64)] = [:]
    }

    private let client: String
    private let isConsumer: Bool
    private let names: ClusterNames
    private let factory: any MetricsFactory
    private let handlers = Mutex(Handlers())

    /// Creates a reporter.
    ///
    /// - Parameters:
    ///   - client: The value of the `client` dimension of every metric.
    ///   - names: The mapping from Kafka topic names to Orchestra's topic names.
    ///   - factory: The factory that creates the metrics. The default is the process-wide factory.
    init(
        client: String, isConsumer: Bool, names: ClusterNames = ClusterNames(),
        factory: any MetricsFactory = MetricsSystem.factory
    ) {
        self.names = names
        self.client = client
        self.factory = factory
        self.isConsumer = isConsumer
    }

    func report(_ json: UnsafeRawBufferPointer) {
        // Ignore a report that cannot be parsed, because metrics must never stop the client.
        guard let snapshot = try? JSONDecoder().decode(Snapshot.self, from: Data(json)) else { return }
        handlers.withLock { handlers in
            set("kafka.client.queued.records", dimensions: [], to: snapshot.msgCnt, handlers: &handlers)
            set("kafka.client.queued.bytes", dimensions: [], to: snapshot.msgSize, handlers: &handlers)
            count("kafka.client.sent.bytes", total: snapshot.txBytes, handlers: &handlers)
            count("kafka.client.received.bytes", total: snapshot.rxBytes, handlers: &handlers)
            // Brokers with a negative id are bootstrap addresses and coordinators, which duplicate other entries.
            for broker in (snapshot.brokers ?? [:]).values where broker.nodeid >= 0 {
                let gauge = gauge(
                    "kafka.broker.rtt.seconds", dimensions: [("broker", "\(broker.nodeid)")], handlers: &handlers)
                if let rtt = broker.rtt { gauge.record(Double(rtt.p99) / 1_000_000) }
            }
            guard isConsumer else { return }
            for (topic, content) in snapshot.topics ?? [:] {
                for (partition, values) in content.partitions ?? [:] where values.desired == true {
                    let dimensions = [("topic", names.topic(ofKafkaName: topic) ?? topic), ("partition", partition)]
                    set(
                        "kafka.consumer.queued.records", dimensions: dimensions, to: values.fetchqCnt,
                        handlers: &handlers)
                    // librdkafka reports -1 while the lag is unknown.
                    if let lag = values.consumerLag, lag >= 0 {
                        set("kafka.consumer.lag.records", dimensions: dimensions, to: lag, handlers: &handlers)
                    }
                }
            }
        }
    }

    private func gauge(_ label: String, dimensions: [(String, String)], handlers: inout Handlers) -> Gauge {
        let key = dimensions.reduce(label) { "\($0)|\($1.1)" }
        if let known = handlers.gauges[key] { return known }
        let gauge = Gauge(label: label, dimensions: [("client", client)] + dimensions, factory: factory)
        handlers.gauges[key] = gauge
        return gauge
    }

    private func set(
        _ label: String, dimensions: [(String, String)], to value: Int64?, handlers: inout Handlers
    ) {
        guard let value else { return }
        gauge(label, dimensions: dimensions, handlers: &handlers).record(value)
    }

    /// Increments a counter by the change since the previous report. librdkafka reports cumulative totals.
    private func count(_ label: String, total: Int64?, handlers: inout Handlers) {
        guard let total else { return }
        let known =
            handlers.counters[label]
            ?? (Counter(label: label, dimensions: [("client", client)], factory: factory), 0)
        if total > known.last { known.counter.increment(by: total - known.last) }
        handlers.counters[label] = (known.counter, max(total, known.last))
    }
}
