/// Parsing of the members' topic subscriptions.
extension ConsumerGroup {
    /// The topics that at least one member subscribes to, or `nil` if a subscription is malformed.
    var subscribedTopics: Set<String>? {
        var topics: Set<String> = []
        for member in members {
            guard let subscribed = Self.topics(inSubscription: member.metadata(for: protocolName)) else { return nil }
            topics.formUnion(subscribed)
        }
        return topics
    }

    /// Parses the topic list of a `ConsumerProtocolSubscription`, or returns `nil` if it is malformed.
    ///
    /// Every version starts with the version number (int16), followed by an array (int32 count) of strings (int16
    /// length).
    static func topics(inSubscription bytes: [UInt8]) -> [String]? {
        var rest = bytes[...]
        func integer(_ width: Int) -> Int? {
            guard rest.count >= width else { return nil }
            defer { rest = rest.dropFirst(width) }
            return rest.prefix(width).reduce(0) { $0 << 8 | Int($1) }
        }
        guard integer(2) != nil, let count = integer(4), count <= rest.count / 2 else { return nil }
        var topics: [String] = []
        for _ in 0..<count {
            guard let length = integer(2), length <= rest.count else { return nil }
            topics.append(String(decoding: rest.prefix(length), as: UTF8.self))
            rest = rest.dropFirst(length)
        }
        return topics
    }
}
