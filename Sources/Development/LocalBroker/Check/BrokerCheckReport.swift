/// The result of running ``BrokerCheck`` on a data directory.
package struct BrokerCheckReport: Sendable {
    /// A violation of an invariant that the broker relies on.
    package struct Problem: Sendable, Hashable, CustomStringConvertible {
        /// The location of the problem, such as "topic orders, partition 3, offset 17" or "group billing".
        package var place: String
        /// A description of the problem.
        package var message: String
        /// The action that an operator can take to fix the problem.
        package var nextStep: String

        package var description: String { "\(place): \(message)" }
    }

    /// The amount of data that was checked.
    package struct Counts: Sendable {
        package var topics = 0
        package var partitions = 0
        package var batches = 0
        package var records = 0
        /// The total size of the record batches, in bytes.
        package var bytes: Int64 = 0
        package var transactionalIDs = 0
        package var openTransactions = 0
        package var groups = 0
        package var groupOffsets = 0
    }

    /// The maximum number of problems in the report. Further problems are only counted.
    static let maximumProblems = 1_000

    package private(set) var problems: [Problem] = []
    /// The total number of problems, including those omitted from ``problems``.
    package private(set) var problemCount = 0
    /// Findings that are unusual but valid.
    package private(set) var notes: [String] = []
    package internal(set) var counts = Counts()

    /// Whether the check found no problems.
    package var isConsistent: Bool { problemCount == 0 }

    mutating func add(_ place: String, _ message: String, nextStep: String) {
        problemCount += 1
        guard problems.count < Self.maximumProblems else { return }
        problems.append(Problem(place: place, message: message, nextStep: nextStep))
    }

    mutating func note(_ text: String) {
        guard notes.count < Self.maximumProblems else { return }
        notes.append(text)
    }
}

/// The suggested fixes for each kind of problem.
enum CheckAdvice {
    static let restore = "Restore the data directory from a backup, or move it elsewhere to start with no data."
    static let dropRecords =
        "Restore the data directory from a backup. Alternatively, start the broker and delete the topic, or delete "
        + "the records up to this batch (kafka-delete-records) if you do not need them."
    static let dropTopic = "Restore the data directory from a backup, or start the broker and delete the topic."
    static let initialize =
        "Start the broker and initialize a producer with this transactional ID. InitProducerId aborts the open "
        + "transaction."
    static let report =
        "Restore the data directory from a backup. Please report this as a bug, because the broker should never "
        + "write such data."
}
