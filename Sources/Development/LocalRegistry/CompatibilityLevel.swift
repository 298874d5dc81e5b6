import OrchestraAvro
import OrchestraAvroRegistry

/// The compatibility that a new schema must have with the earlier versions of its subject.
enum CompatibilityLevel: String, Sendable, CaseIterable {
    case none = "NONE"
    /// The new schema can read data written with the latest schema.
    case backward = "BACKWARD"
    case backwardTransitive = "BACKWARD_TRANSITIVE"
    /// The latest schema can read data written with the new schema.
    case forward = "FORWARD"
    case forwardTransitive = "FORWARD_TRANSITIVE"
    /// The new schema is both backward and forward compatible.
    case full = "FULL"
    case fullTransitive = "FULL_TRANSITIVE"

    static let standard = CompatibilityLevel.backward

    /// Whether the check covers every earlier version instead of only the latest.
    var isTransitive: Bool {
        switch self {
        case .backwardTransitive, .forwardTransitive, .fullTransitive: true
        case .none, .backward, .forward, .full: false
        }
    }

    private var readsOld: Bool {
        switch self {
        case .backward, .backwardTransitive, .full, .fullTransitive: true
        case .none, .forward, .forwardTransitive: false
        }
    }

    private var isReadByOld: Bool {
        switch self {
        case .forward, .forwardTransitive, .full, .fullTransitive: true
        case .none, .backward, .backwardTransitive: false
        }
    }

    /// Returns the reasons why `new` violates this level, formatted as Confluent's registry reports them.
    ///
    /// - Parameter earlier: The versions to compare with, oldest first.
    func violations(to new: AvroSchema, after earlier: [(version: Int32, schema: AvroSchema)]) -> [String] {
        for (version, old) in (isTransitive ? earlier[...] : earlier.suffix(1)).reversed() {
            var messages: [String] = []
            if readsOld {
                messages += new.incompatibilities(readingDataOf: old).map { $0.message(reader: "new", writer: "old") }
            }
            if isReadByOld {
                messages += old.incompatibilities(readingDataOf: new).map { $0.message(reader: "old", writer: "new") }
            }
            guard messages.isEmpty else {
                return messages + [
                    "{oldSchemaVersion: \(version)}", "{oldSchema: '\(old.text)'}", "{compatibility: '\(rawValue)'}",
                ]
            }
        }
        return []
    }
}
