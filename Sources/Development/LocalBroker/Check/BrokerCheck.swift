import Foundation
import GRDB
package import OrchestraCore
import OrchestraSQLite

// Implements `orchestra broker check`, which verifies the consistency of a whole data directory. The check is
// read-only.
// It loads one batch at a time, so it works on logs of any size.
//
//     file           SQLite's integrity check passes, and the schema is supported.
//     topics         Settings are valid, and partitions are numbered consecutively from 0.
//     logs           Order, checksums, counts, producers and transactions are consistent (see PartitionCheck).
//     transactions   The open transactions in the logs match those of the transactional IDs.
//     groups         Offsets refer to existing partitions, and pending offsets belong to open transactions.
//
/// Verifies the data directory of a broker that is not running.
package enum BrokerCheck {
    /// Reads the whole database and reports any inconsistencies.
    ///
    /// - Parameter directory: The data directory, which contains `broker.sqlite`.
    /// - Throws: ``OrchestraError`` with the code `badConfiguration` if there is no database, or `unavailable` if a
    ///   broker is using it. The code is `quarantined` if the file is not a broker database, has a newer schema, or is
    ///   too damaged to open.
    package static func run(directory: String) throws(OrchestraError) -> BrokerCheckReport {
        let path = directory + "/" + BrokerDatabase.fileName
        guard FileManager.default.fileExists(atPath: path) else {
            throw OrchestraError(
                .badConfiguration, "No broker database exists at \(path).",
                nextStep: "Pass the broker's data directory with --data-dir.")
        }
        let lock = try DirectoryLock(directory: directory)
        defer { withExtendedLifetime(lock) {} }
        do {
            let queue = try BrokerDatabase.openForReading(path)
            // Read outside a transaction, because even ending a transaction can fail on a damaged file. The directory
            // lock prevents concurrent writes.
            return try queue.unsafeRead { database in
                var check = Pass(database: database)
                try check.run()
                return check.report
            }
        } catch let error as OrchestraError {
            throw error
        } catch {
            throw BrokerDatabase.damaged(path, error)
        }
    }
}

/// A single run of the check.
private struct Pass {
    let database: Database
    var report = BrokerCheckReport()
    private var partitions: [Int64: (topic: String, stored: StoredPartition)] = [:]
    /// The end offset of each partition.
    private var ends: [TopicPartition: Int64] = [:]
    /// The partitions in which each producer has an open transaction, keyed by producer ID.
    private var open: [Int64: [TopicPartition]] = [:]

    init(database: Database) { self.database = database }

    mutating func run() throws {
        guard try checkFile() else { return }
        let state: LoadedState
        do {
            state = try StateLoader.load(from: database)
        } catch {
            report.add(
                "the stored state", "The state cannot be loaded, so the broker would not start: \(error)",
                nextStep: CheckAdvice.restore)
            return
        }
        checkTopics(state)
        try checkLogs(state)
        try checkOrphans()
        checkTransactions(state)
        checkGroups(state)
    }

    /// Runs SQLite's integrity check, and returns `false` if the file is too damaged for further checks.
    private mutating func checkFile() throws -> Bool {
        let findings: [String]
        do {
            findings = try String.fetchAll(database, sql: "PRAGMA integrity_check(50)")
        } catch {
            findings = ["\(error)"]
        }
        for finding in findings where finding != "ok" {
            report.add(
                "the database file", "SQLite's integrity check failed: \(finding)", nextStep: CheckAdvice.restore)
        }
        return findings == ["ok"]
    }

    // MARK: Topics and logs

    private mutating func checkTopics(_ state: LoadedState) {
        report.counts.topics = state.topics.count
        for topic in state.topics {
            for partition in topic.partitions { partitions[partition.id] = (topic.name, partition) }
            report.counts.partitions += topic.partitions.count
            if topic.partitions.map(\.number) != Array(0..<Int32(topic.partitions.count)) || topic.partitions.isEmpty {
                report.add(
                    "topic \(topic.name)",
                    "The partitions are numbered \(topic.partitions.map { "\($0.number)" }.joined(separator: ", ")), "
                        + "not 0, 1, 2 and so on.", nextStep: CheckAdvice.restore)
            }
            do {
                _ = try TopicConfiguration(topic.configuration)
            } catch {
                report.add("topic \(topic.name)", error.message, nextStep: CheckAdvice.restore)
            }
        }
    }

    private mutating func checkLogs(_ state: LoadedState) throws {
        let query = """
            SELECT id, base_offset, last_offset, max_timestamp, size, attributes, producer_id, producer_epoch,
                base_sequence, records FROM batch WHERE partition_id = ? ORDER BY last_offset, base_offset
            """
        let stored = try storedEnds()
        for (id, partition) in partitions.sorted(by: { $0.key < $1.key }) {
            var row = partition.stored
            row.nextOffset = stored[id] ?? row.nextOffset
            var check = PartitionCheck(row, topic: partition.topic)
            try database.forEachRow(query, [id]) { check.add(try PartitionCheck.Row($0), to: &report) }
            let open = check.finish(
                producers: (state.producers[id] ?? []).sorted { $0.producerID < $1.producerID },
                aborted: state.aborted[id] ?? [], &report)
            let place = TopicPartition(topic: partition.topic, partition: row.number)
            for producerID in open.keys { self.open[producerID, default: []].append(place) }
            ends[place] = check.endOffset
            report.counts.batches += check.batchCount
            report.counts.records += check.recordCount
            report.counts.bytes += check.byteCount
        }
    }

    /// Returns the stored end offset of each log, without the correction that ``StateLoader`` derives from the batches.
    private func storedEnds() throws -> [Int64: Int64] {
        var ends: [Int64: Int64] = [:]
        try database.forEachRow("SELECT id, next_offset FROM log_partition") { row in
            let id = try row.integer(0)
            ends[id] = try row.integer(1)
        }
        return ends
    }

    /// Reports rows whose partition or topic does not exist. Batches of deleted topics are listed in the `garbage`
    /// table and are not a problem.
    private mutating func checkOrphans() throws {
        let known = "SELECT id FROM log_partition"
        for (kind, sql) in [
            (
                "batches",
                """
                SELECT partition_id, COUNT(*) FROM batch WHERE partition_id NOT IN (\(known))
                    AND partition_id NOT IN (SELECT partition_id FROM garbage) GROUP BY partition_id
                """
            ),
            (
                "producers",
                "SELECT partition_id, COUNT(*) FROM producer WHERE partition_id NOT IN (\(known)) GROUP BY partition_id"
            ),
            (
                "aborted transactions",
                "SELECT partition_id, COUNT(*) FROM aborted WHERE partition_id NOT IN (\(known)) GROUP BY partition_id"
            ),
            (
                "partitions",
                """
                SELECT id, COUNT(*) FROM log_partition WHERE topic_id NOT IN (SELECT id FROM topic) GROUP BY id
                """
            ),
        ] {
            try database.forEachRow(sql) { row in
                let id = try row.integer(0)
                let count = try row.integer(1)
                report.add(
                    "database partition ID \(id)", "\(count) \(kind) do not belong to any topic.",
                    nextStep: CheckAdvice.report)
            }
        }
        let garbage = try database.rows(
            "SELECT COUNT(*) FROM batch WHERE partition_id IN (SELECT partition_id FROM garbage)"
        ) { try $0.integer(0) }[0]
        if garbage > 0 {
            report.note("\(garbage) batches of deleted topics are waiting to be removed by the broker.")
        }
    }

    // MARK: Transactions and groups

    private mutating func checkTransactions(_ state: LoadedState) {
        report.counts.transactionalIDs = state.transactions.count
        let ongoing = state.transactions.filter { $0.state == .ongoing }
        report.counts.openTransactions = ongoing.count
        let byProducer = Dictionary(ongoing.map { ($0.producerID, $0) }, uniquingKeysWith: { first, _ in first })
        for (producerID, places) in open.sorted(by: { $0.key < $1.key }) {
            for place in places where byProducer[producerID]?.partitions.contains(place) != true {
                report.add(
                    "topic \(place.topic), partition \(place.partition)",
                    "The open transaction of producer \(producerID) does not belong to any transactional ID. "
                        + "It would never end, and read_committed consumers would be blocked there.",
                    nextStep: CheckAdvice.dropTopic)
            }
        }
        for row in ongoing {
            for partition in row.partitions where ends[partition] == nil {
                report.add(
                    "transactional ID \(row.transactionalID)",
                    "The open transaction includes partition \(partition), which does not exist.",
                    nextStep: CheckAdvice.initialize)
            }
        }
        for row in state.transactions where row.producerID >= state.nextProducerID {
            report.add(
                "transactional ID \(row.transactionalID)",
                "Producer ID \(row.producerID) has not been issued yet (the next ID is \(state.nextProducerID)). "
                    + "Another producer could receive the same ID.", nextStep: CheckAdvice.restore)
        }
    }

    private mutating func checkGroups(_ state: LoadedState) {
        report.counts.groups = state.groups.count
        report.counts.groupOffsets = state.offsets.count
        for row in state.offsets {
            guard let end = ends[row.partition] else {
                report.add(
                    "group \(row.groupID)",
                    "The group has an offset for partition \(row.partition), which does not exist.",
                    nextStep: "Start the broker and delete the offset (OffsetDelete) or the group.")
                continue
            }
            if row.committed.offset > end {
                // This is not a problem, because a client may commit any offset.
                report.note(
                    "Group \(row.groupID) has committed offset \(row.committed.offset) for \(row.partition), "
                        + "but the log ends at \(end).")
            }
        }
        let ongoing = state.transactions.filter { $0.state == .ongoing }
        for row in state.pendingOffsets {
            let isOpen = ongoing.contains { $0.producerID == row.producerID && $0.groups.contains(row.groupID) }
            guard !isOpen else { continue }
            report.add(
                "group \(row.groupID)",
                "A pending offset for \(row.partition) belongs to producer \(row.producerID), which has no open "
                    + "transaction for this group. Requests for stable offsets would wait forever.",
                nextStep: "Start the broker and delete the offset (OffsetDelete) or the group.")
        }
    }
}

extension PartitionCheck.Row {
    fileprivate init(_ row: GRDB.Row) throws {
        try self.init(
            id: row.integer(0), baseOffset: row.integer(1), lastOffset: row.integer(2),
            maximumTimestamp: row.integer(3), size: row.integer(4),
            attributes: Int16(truncatingIfNeeded: row.integer(5)), producerID: row.integer(6),
            producerEpoch: Int16(truncatingIfNeeded: row.integer(7)),
            baseSequence: Int32(truncatingIfNeeded: row.integer(8)), bytes: row.bytes(9))
    }
}
