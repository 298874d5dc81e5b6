/// A group of workers that share one task topic and one consumer group.
///
/// Every agent and every worker belongs to exactly one pool. Use a pool other than ``default`` for agents that need a
/// resource that only some workers have, such as a GPU or a secret, and for slow agents that would delay other tasks.
///
/// ```swift
/// let gpu: AgentPool = "gpu"
/// ```
public struct AgentPool: Hashable, Sendable, ExpressibleByStringLiteral, CustomStringConvertible {
    /// The pool of agents and workers that do not specify one.
    public static let `default`: AgentPool = "default"

    /// The name of the pool.
    public let name: String

    /// Creates a pool, or returns `nil` if the name is invalid.
    ///
    /// - Parameter name: 1 to 50 of the characters `A-Z a-z 0-9 . _ -`.
    public init?(_ name: String) {
        guard (1...50).contains(name.utf8.count), name.utf8.allSatisfy(AgentPool.isAllowed) else { return nil }
        self.name = name
    }

    /// Creates a pool from a string literal. Traps if the name is invalid.
    public init(stringLiteral name: String) {
        guard let pool = AgentPool(name) else {
            preconditionFailure(
                "\"\(name)\" is not a valid pool name. Use 1 to 50 of the characters A-Z a-z 0-9 . _ -.")
        }
        self = pool
    }

    public var description: String { name }

    /// The topic that carries the pool's tasks.
    package var topic: String { self == .default ? AgentPool.defaultTopic : "\(AgentPool.defaultTopic).\(name)" }

    /// Returns the pool whose tasks a topic carries, or `nil` for any other topic.
    package init?(topic: String) {
        guard AgentPool.isTaskTopic(topic) else { return nil }
        self.init(
            topic == AgentPool.defaultTopic
                ? AgentPool.default.name : String(topic.dropFirst(AgentPool.defaultTopic.count + 1)))
    }

    /// The consumer group of the pool's workers.
    package var groupID: String { "agents.\(name)" }

    package static let defaultTopic = "agent-tasks"

    /// Whether a topic carries the tasks of a pool.
    package static func isTaskTopic(_ topic: String) -> Bool { topic.prefix { $0 != "." } == defaultTopic }

    private static func isAllowed(_ byte: UInt8) -> Bool {
        switch byte {
        case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
            UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "."), UInt8(ascii: "_"), UInt8(ascii: "-"):
            true
        default: false
        }
    }
}
