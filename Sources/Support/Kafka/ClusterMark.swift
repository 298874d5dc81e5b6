package import Logging
package import OrchestraCore

/// Identifies the cluster that owns a set of topics, and the format of its data.
///
/// Every heartbeat in `orchestra.silos` has headers with the cluster's name, the silo's ``CompatibilityVersion`` and
/// the newest version that has run. Each node reads them before it joins a group or writes anything. A node that used
/// another cluster's topics would take that cluster's tasks and fence its silos. A node that used data in another
/// format could misread it.
package enum ClusterMark {
    package static let topic = "orchestra.silos"
    /// The age up to which a heartbeat shows that its silo may still be running.
    private static let recentHeartbeat = Duration.seconds(15)
    private static let clusterHeader = "orchestra.cluster"
    private static let formatHeader = "orchestra.format"
    private static let newestHeader = "orchestra.newest-format"

    /// Returns the headers of a heartbeat.
    ///
    /// - Parameter newest: The newest version that has written to the cluster. A silo repeats it after a rollback.
    package static func headers(of names: ClusterNames, newest: Int = CompatibilityVersion.current) -> [RecordHeader] {
        [
            RecordHeader(name: clusterHeader, value: Bytes(names.cluster.utf8)),
            RecordHeader(name: formatHeader, value: Bytes("\(CompatibilityVersion.current)".utf8)),
            RecordHeader(name: newestHeader, value: Bytes("\(newest)".utf8)),
        ]
    }

    /// Checks that the topics belong to this node's cluster and have a compatible data format.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if they do not, or ``KafkaError`` if Kafka cannot be
    ///   reached.
    /// - Returns: The newest version that has written to the cluster, including this node's.
    @discardableResult
    package static func check(_ kafka: KafkaConfiguration, logger: Logger) async throws -> Int {
        var newest = CompatibilityVersion.current
        let consumer = try PartitionConsumer(kafka, isolation: .readUncommitted, logger: logger)
        do {
            let place = TopicPartition(topic: topic, partition: 0)
            let end = try await Admin.with(kafka, logger: logger) { admin -> Int64 in
                let exists = try await admin.partitionCounts(of: [topic], timeout: .seconds(10))[topic] != nil
                return exists ? try await admin.watermarks(of: place, timeout: .seconds(10)).high : 0
            }
            let heartbeats = try await consumer.open([place: .beginning])
            newest = try await check(kafka, upTo: end) { () async throws(KafkaError) in
                try await heartbeats.next(maximumRecords: 1_000)
            }
        } catch let error as KafkaError where error.kind == .unknownTopic {
            // No silo has created the topic yet.
        } catch {
            await consumer.close()
            throw error
        }
        await consumer.close()
        return newest
    }

    /// Performs the same check as ``check(_:logger:)`` with a consumer that is already open.
    ///
    /// - Parameters:
    ///   - end: The end offset of ``topic``. While silos keep writing, a consumer may never report the end.
    ///   - next: Returns the next events of ``topic``, starting at its beginning.
    /// - Returns: The newest version that has written to the cluster, including this node's.
    @discardableResult
    package static func check(
        _ kafka: KafkaConfiguration, upTo end: Int64,
        reading next: () async throws(KafkaError) -> [RecordStreamEvent]
    ) async throws -> Int {
        var latest: [Bytes?: ConsumedRecord] = [:]
        var offset: Int64 = 0
        while offset < end {
            for event in try await next() {
                switch event {
                case .record(let record):
                    latest[record.key] = record
                    offset = max(offset, record.offset + 1)
                case .endOfPartition: offset = end
                }
            }
        }
        return try check(Array(latest.values), kafka, at: .now)
    }

    /// Checks the latest heartbeat of each silo, and returns the newest version.
    package static func check(
        _ heartbeats: [ConsumedRecord], _ kafka: KafkaConfiguration, at now: Timestamp
    ) throws(OrchestraError) -> Int {
        func value(_ name: String, of record: ConsumedRecord) -> String? {
            record.headers.first { $0.name == name }.map { String(decoding: $0.value ?? [], as: UTF8.self) }
        }
        func version(_ name: String, of record: ConsumedRecord) -> Int? { value(name, of: record).flatMap { Int($0) } }
        let topics = "The topics \(kafka.names.prefix)orchestra.* at \(kafka.bootstrapServers)"
        let own = CompatibilityVersion.current
        for case let owner? in heartbeats.map({ value(clusterHeader, of: $0) }) where owner != kafka.names.cluster {
            throw OrchestraError(
                .badConfiguration,
                "\(topics) belong to the cluster \"\(owner)\", but this node belongs to \"\(kafka.names.cluster)\".",
                nextStep: "Set kafka.prefix to give this cluster its own topics, or correct cluster.name.")
        }
        guard !heartbeats.isEmpty else { return own }
        guard
            let newest = heartbeats.compactMap({ version(newestHeader, of: $0) }).max(),
            newest >= CompatibilityVersion.firstRelease
        else {
            throw OrchestraError(
                .badConfiguration, "\(topics) have the data format of a development version.",
                nextStep:
                    "Start with empty topics: use another --data-dir for a local cluster, or another kafka.prefix.")
        }
        guard CompatibilityVersion.isCompatible(with: newest) else {
            throw OrchestraError(
                .badConfiguration,
                "\(topics) have data format \(newest), but this version of Orchestra has format \(own).",
                nextStep: newest > own
                    ? "Run a version with format \(newest - 1) or \(newest)."
                    : "Upgrade all nodes to a version with format \(newest + 1) first.")
        }
        for heartbeat in heartbeats where now.duration(since: heartbeat.timestamp) < recentHeartbeat {
            guard let other = version(formatHeader, of: heartbeat), other < own - 1 else { continue }
            throw OrchestraError(
                .badConfiguration,
                "The silo \(String(decoding: heartbeat.key ?? [], as: UTF8.self)) still runs a version with data format \(other), "
                    + "but this version of Orchestra has format \(own).",
                nextStep: "Finish the upgrade to format \(own - 1) first.")
        }
        return max(newest, own)
    }
}
