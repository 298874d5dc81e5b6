import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// The positions and the read state of a session's notifications. Sequence numbers start at 1 and have no gaps.
///
/// The notifications are stored in two alternating durable lists. When one is full, the other is emptied and reused, so
/// an inbox keeps between one and two lists of its latest notifications.
struct Inbox: Codable, Sendable {
    struct Entry: Codable, Sendable {
        var sequence: Int
        var notification: NotificationEvent
        /// The ids of the subscriptions to whose webhooks the notification was sent.
        var webhooks: [String]
    }

    static let lists = [DurableList<Entry>("inbox-0"), DurableList<Entry>("inbox-1")]
    static let listLength = 2_000
    private static let maximumRewriteSize = 5 << 20

    private(set) var last = 0
    /// All notifications up to this sequence number have been read.
    private var readThrough = 0
    /// The later notifications that have been read.
    private var read: Set<Int> = []

    /// The sequence number of the oldest notification that is still stored.
    var first: Int { max((last - 1) / Inbox.listLength - 1, 0) * Inbox.listLength + 1 }
    var unreadCount: Int { last - readThrough - read.count }

    func isRead(_ sequence: Int) -> Bool { sequence <= readThrough || read.contains(sequence) }

    static func place(of sequence: Int) -> (list: DurableList<Entry>, index: Int) {
        (lists[(sequence - 1) / listLength % 2], (sequence - 1) % listLength)
    }

    mutating func append(_ notification: NotificationEvent, webhooks: [String], _ turn: inout Turn) throws {
        last += 1
        let (list, index) = Inbox.place(of: last)
        if index == 0, last > 2 * Inbox.listLength {
            turn.removeAll(from: list)
            markRead(through: first - 1, [])
        }
        try turn.append(Entry(sequence: last, notification: notification, webhooks: webhooks), to: list)
    }

    /// Removes the contents of the matching notifications, and returns their entries as they were.
    ///
    /// A list must be rewritten in one turn. If it is too large for that, its oldest notifications are redacted too.
    func redact(_ turn: inout Turn, where matches: (NotificationEvent) -> Bool) throws -> [Entry] {
        var redacted: [Entry] = []
        for list in Inbox.lists {
            var elements = turn.allElements(ofList: list.name)
            let entries = try elements.map { try MessageCoding.decode(Entry.self, from: $0) }
            guard entries.contains(where: { matches($0.notification) }) else { continue }
            var size = 0
            for (index, var entry) in entries.enumerated().reversed() {
                let isMatch = matches(entry.notification)
                size += isMatch ? 0 : elements[index].count
                guard isMatch || size > Inbox.maximumRewriteSize else { continue }
                if isMatch { redacted.append(entry) }
                entry.notification.redact()
                entry.webhooks = []
                elements[index] = try MessageCoding.encode(entry)
            }
            turn.removeAll(from: list)
            for element in elements { try turn.append(element, toList: list.name) }
        }
        return redacted
    }

    mutating func markRead(through sequence: Int, _ others: [Int]) {
        readThrough = max(readThrough, min(sequence, last))
        read = read.union(others).filter { $0 > readThrough && $0 <= last }
        while read.remove(readThrough + 1) != nil { readThrough += 1 }
    }
}
