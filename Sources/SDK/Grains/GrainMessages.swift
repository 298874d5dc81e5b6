import OrchestraCore

/// A request that may change a grain.
///
/// A durable grain replies after the change is committed. A retry with the same request id returns the recorded reply
/// and does not run the command again.
///
/// ```swift
/// struct Add: GrainCommand {
///     typealias Reply = Int
///     var amount: Int
/// }
/// ```
public protocol GrainCommand: Codable, Sendable {
    /// The type of the reply. Use ``NoReply`` if the command returns no value.
    associatedtype Reply: Codable & Sendable

    /// The stable name of the command on the wire, unique within its grain type. The default is the Swift type's name.
    static var name: String { get }
}

/// A request that reads a grain's committed state without changing it.
///
/// ```swift
/// struct Read: GrainQuery {
///     typealias Reply = Int
/// }
/// ```
public protocol GrainQuery: Codable, Sendable {
    /// The type of the reply.
    associatedtype Reply: Codable & Sendable

    /// The stable name of the query on the wire, unique within its grain type. The default is the Swift type's name.
    static var name: String { get }
}

/// The reply of a command that returns no value.
public struct NoReply: Codable, Sendable, Hashable {
    /// Creates an empty reply.
    public init() {}
}

extension GrainCommand {
    /// The name of the Swift type.
    public static var name: String { "\(Self.self)" }
}

extension GrainQuery {
    /// The name of the Swift type.
    public static var name: String { "\(Self.self)" }
}
