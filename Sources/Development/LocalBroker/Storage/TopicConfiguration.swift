/// The validated settings of a topic.
struct TopicConfiguration: Sendable {
    enum Kind: Sendable {
        case int64(ClosedRange<Int64>)
        case choice([String])
        case list([String])
        case bool
        case ratio
    }

    struct Definition: Sendable {
        var name: String
        var defaultValue: String
        var kind: Kind
        var documentation: String
    }

    /// The definitions of all supported settings.
    ///
    /// Settings that apply only to segments or replicas are stored and reported, but have no effect on this broker.
    static let definitions: [Definition] = [
        .init(
            name: "cleanup.policy", defaultValue: "delete", kind: .list(["delete", "compact"]),
            documentation: "Whether to delete old batches, compact the log to the newest record per key, or both."),
        .init(
            name: "compression.type", defaultValue: "producer", kind: .choice(["producer"]),
            documentation: "Always 'producer'. Batches keep the compression that their producer applied."),
        .init(
            name: "delete.retention.ms", defaultValue: "86400000", kind: .int64(0...Int64.max),
            documentation: "How long a compacted topic retains tombstones, in milliseconds."),
        .init(
            name: "file.delete.delay.ms", defaultValue: "60000", kind: .int64(0...Int64.max),
            documentation: "Has no effect."),
        .init(
            name: "flush.messages", defaultValue: "9223372036854775807", kind: .int64(1...Int64.max),
            documentation: "Has no effect, because every commit is handed to the operating system."),
        .init(
            name: "flush.ms", defaultValue: "9223372036854775807", kind: .int64(0...Int64.max),
            documentation: "Has no effect, because every commit is handed to the operating system."),
        .init(
            name: "max.compaction.lag.ms", defaultValue: "9223372036854775807", kind: .int64(1...Int64.max),
            documentation: "Has no effect, because compaction runs continuously."),
        .init(
            name: "max.message.bytes", defaultValue: "1048588", kind: .int64(0...Int64(Int32.max)),
            documentation: "The maximum size of a record batch after compression, in bytes."),
        .init(
            name: "message.timestamp.type", defaultValue: "CreateTime", kind: .choice(["CreateTime", "LogAppendTime"]),
            documentation: "Whether record timestamps come from the producer's clock or the broker's clock."),
        .init(
            name: "min.cleanable.dirty.ratio", defaultValue: "0.5", kind: .ratio,
            documentation: "The fraction of a log that must be uncompacted before compaction runs."),
        .init(
            name: "min.compaction.lag.ms", defaultValue: "0", kind: .int64(0...Int64.max),
            documentation: "The minimum time that a record remains uncompacted, in milliseconds."),
        .init(
            name: "min.insync.replicas", defaultValue: "1", kind: .int64(1...1),
            documentation: "Always 1, because there is only one broker."),
        .init(
            name: "retention.bytes", defaultValue: "-1", kind: .int64(-1...Int64.max),
            documentation: "The maximum size of a partition, in bytes, or -1 for no limit."),
        .init(
            name: "retention.ms", defaultValue: "604800000", kind: .int64(-1...Int64.max),
            documentation: "How long batches are retained, in milliseconds, or -1 for no limit."),
        .init(
            name: "segment.bytes", defaultValue: "1073741824", kind: .int64(14...Int64(Int32.max)),
            documentation: "Has no effect, because batches are stored as database rows instead of segments."),
        .init(
            name: "segment.ms", defaultValue: "604800000", kind: .int64(1...Int64.max),
            documentation: "Has no effect, because batches are stored as database rows instead of segments."),
        .init(
            name: "unclean.leader.election.enable", defaultValue: "false", kind: .bool,
            documentation: "Has no effect, because there is only one broker."),
    ]

    private static let byName = Dictionary(uniqueKeysWithValues: definitions.map { ($0.name, $0) })

    /// The explicitly configured values, keyed by setting name.
    private(set) var values: [String: String]
    // These settings are parsed once, because every batch or every maintenance round needs them.
    private(set) var maximumMessageBytes = 0
    private(set) var usesLogAppendTime = false
    private(set) var isCompacted = false
    private(set) var deletesOldBatches = true
    private(set) var retentionMilliseconds: Int64 = -1
    private(set) var retentionBytes: Int64 = -1
    private(set) var deleteRetentionMilliseconds: Int64 = 0
    private(set) var minimumCompactionLagMilliseconds: Int64 = 0
    private(set) var maximumCompactionLagMilliseconds = Int64.max
    private(set) var minimumCleanableRatio = 0.5

    struct InvalidValue: Error {
        var message: String
    }

    /// Validates and parses the given settings.
    ///
    /// - Throws: ``InvalidValue`` with a message that names the setting, the value and the allowed values.
    init(_ values: [String: String]) throws(InvalidValue) {
        for (name, value) in values { try Self.check(name, value) }
        self.values = values
        func integer(_ name: String) -> Int64 { Int64(value(name)) ?? 0 }
        let policies = Self.items(of: value("cleanup.policy"))
        maximumMessageBytes = Int(integer("max.message.bytes"))
        usesLogAppendTime = value("message.timestamp.type") == "LogAppendTime"
        isCompacted = policies.contains("compact")
        deletesOldBatches = policies.contains("delete")
        retentionMilliseconds = integer("retention.ms")
        retentionBytes = integer("retention.bytes")
        deleteRetentionMilliseconds = integer("delete.retention.ms")
        minimumCompactionLagMilliseconds = integer("min.compaction.lag.ms")
        maximumCompactionLagMilliseconds = integer("max.compaction.lag.ms")
        minimumCleanableRatio = Double(value("min.cleanable.dirty.ratio")) ?? 0.5
    }

    /// Returns the effective value of a setting, which is its default if it has not been configured.
    func value(_ name: String) -> String { values[name] ?? Self.byName[name]?.defaultValue ?? "" }

    private static func check(_ name: String, _ value: String) throws(InvalidValue) {
        guard let definition = byName[name] else {
            throw InvalidValue(message: "Unknown topic config name: \(name)")
        }
        func invalid(_ allowed: String) -> InvalidValue {
            InvalidValue(message: "Invalid value '\(value)' for configuration \(name). \(allowed)")
        }
        switch definition.kind {
        case .int64(let range):
            guard let number = Int64(value), range.contains(number) else {
                throw invalid("It must be an integer from \(range.lowerBound) to \(range.upperBound).")
            }
        case .choice(let choices):
            guard choices.contains(value) else {
                throw invalid("It must be one of: \(choices.joined(separator: ", ")).")
            }
        case .list(let choices):
            let items = Self.items(of: value)
            guard !items.isEmpty, items.allSatisfy(choices.contains) else {
                throw invalid("It must be a list of one or more of: \(choices.joined(separator: ", ")).")
            }
        case .bool:
            guard value == "true" || value == "false" else { throw invalid("It must be true or false.") }
        case .ratio:
            guard let ratio = Double(value), (0...1).contains(ratio) else {
                throw invalid("It must be a number from 0 to 1.")
            }
        }
    }

    /// Returns the items of a list-valued setting, or `nil` if the setting is not a list.
    func items(of name: String) -> [String]? {
        guard case .list? = Self.byName[name]?.kind else { return nil }
        return Self.items(of: value(name))
    }

    static func items(of list: String) -> [String] {
        list.split { $0 == "," || $0 == " " }.map(String.init)
    }
}
