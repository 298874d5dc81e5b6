package import OrchestraCore

/// The identifier of a handler within a grain type.
package enum HandlerName: Sendable, Hashable, CustomStringConvertible {
    case event(topic: String)
    case command(String)
    case timer(String)
    case reply(String)
    /// A query that a workflow sent as a durable message.
    case query(String)

    package var description: String {
        switch self {
        case .event(let topic): "On(\(topic))"
        case .command(let name): "Command(\(name))"
        case .timer(let name): "Reminder(\(name))"
        case .reply(let name): "OnReply(\(name))"
        case .query(let name): "Query(\(name))"
        }
    }
}

/// Returns the value of an opened existential as `Known`, or throws if it has another type.
///
/// This runs for every turn, so it compares types instead of using the slower `as?` and its optional.
package func unwrapped<Value: Sendable, Known>(_ value: Value, _ type: Known.Type) throws(OrchestraError) -> Known {
    guard Value.self == Known.self else {
        throw OrchestraError(.internalError, "Expected a value of type \(Known.self), but found \(Value.self).")
    }
    return same(value, type)
}
