/// One partition of one topic.
struct TopicPartition: Hashable, Sendable, Comparable, CustomStringConvertible {
    var topic: String
    var partition: Int32

    static func < (left: TopicPartition, right: TopicPartition) -> Bool {
        (left.topic, left.partition) < (right.topic, right.partition)
    }

    var description: String { "\(topic)-\(partition)" }
}

/// A coordinator's result for a request, together with the actions that the broker must perform.
///
/// The broker applies the directives in order in one SQLite transaction, and responds only after that transaction
/// commits.
struct Decision<Value: Sendable, Directive: Sendable>: Sendable {
    var result: Value
    var directives: [Directive]

    init(_ result: Value, _ directives: [Directive] = []) {
        self.result = result
        self.directives = directives
    }
}
