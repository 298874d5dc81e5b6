public import OrchestraCore
package import OrchestraRecords

/// An append-only list that belongs to a grain, such as the messages of a conversation.
///
/// A grain's properties are rewritten in every commit that changes them, but each list element is written only once.
/// You read the elements in pages. The list is moved, restored and deleted together with its grain. To use a list,
/// include it in the grain's handlers.
///
/// ```swift
/// struct Chat: Grain, Codable {
///     static let type: GrainType = "chat"
///     static let messages = DurableList<Message>("messages")
///
///     static let handlers = Handlers<Self> {
///         messages
///         Command(Say.self) { _, say, turn in try turn.append(Message(text: say.text, at: turn.now), to: messages) }
///     }
/// }
///
/// let page = try await cluster.grain(Chat.self, key: "7").elements(of: Chat.messages, from: 0).page
/// ```
public struct DurableList<Element: Codable & Sendable>: Sendable, Hashable {
    /// The name under which the list is stored.
    public let name: String

    /// Creates a list.
    ///
    /// - Parameter name: A stable name that is unique within the grain type. It must be 1 to 100 of the characters `A-Z
    ///   a-z 0-9 . _ -`, which the silo checks at startup.
    public init(_ name: String) {
        self.name = name
    }
}

/// A range of consecutive elements of a ``DurableList``.
public struct ListPage<Element: Codable & Sendable>: Codable, Sendable {
    /// The elements, in list order.
    public var elements: [Element]
    /// The list index of the first element in this page.
    public var first: Int
    /// The total number of elements in the list.
    public var count: Int

    /// The index at which the next page starts, or `nil` if this is the last page.
    public var next: Int? { first + elements.count < count ? first + elements.count : nil }
}

extension Turn {
    /// Appends an element to a list of the grain, in the turn's transaction.
    ///
    /// - Parameters:
    ///   - element: The element, which is stored as JSON.
    ///   - list: A list that is included in the grain's handlers.
    /// - Returns: The zero-based index of the element.
    /// - Throws: `OrchestraError` with `tooLarge` if the element exceeds the record size limit, `badConfiguration` if
    ///   the grain does not declare the list, or `invalidArgument` if JSON cannot represent the element.
    @discardableResult
    public mutating func append<Element>(_ element: Element, to list: DurableList<Element>) throws -> Int {
        try append(MessageCoding.encode(element), toList: list.name)
    }

    /// Appends an element that is already encoded as JSON.
    @discardableResult
    package mutating func append(_ element: Bytes, toList list: String) throws -> Int {
        guard environment.lists.contains(list) else {
            throw OrchestraError(
                .badConfiguration, "\(grain.type) appends to the list \"\(list)\" without declaring it.",
                nextStep: "Add the list to the grain's handlers.")
        }
        try add(bytes: element.count + 64, "An element for \"\(list)\"")
        outputs.appended[list, default: []].append(element)
        return count(ofList: list) - 1
    }

    /// Removes all elements from a list. The next appended element has index 0.
    public mutating func removeAll<Element>(from list: DurableList<Element>) {
        outputs.cleared.insert(list.name)
        outputs.appended[list.name] = nil
    }

    /// Returns the number of elements in a list, including those that this turn has appended.
    public func count<Element>(of list: DurableList<Element>) -> Int { count(ofList: list.name) }

    /// Returns the encoded elements of a list from an index to its end.
    package func allElements(ofList list: String, from first: Int = 0) -> [Bytes] {
        var elements: [Bytes] = []
        while case let page = readElements(ofList: list, from: first + elements.count, limit: 1_000).elements,
            !page.isEmpty
        {
            elements += page
        }
        return elements
    }

    private func count(ofList list: String) -> Int {
        (outputs.cleared.contains(list) ? 0 : lists.count(of: list)) + outputs.appended[list, default: []].count
    }

    /// Reads a page of a list, including elements that this turn has appended.
    ///
    /// - Parameters:
    ///   - list: The list to read.
    ///   - first: The index of the first element. The default is 0.
    ///   - limit: The maximum number of elements. The default is 100.
    /// - Returns: The page. It may have fewer than `limit` elements if they are large, so use ``ListPage/next`` to
    ///   continue.
    /// - Throws: `OrchestraError` with `invalidArgument` if an element cannot be decoded.
    public func elements<Element>(
        of list: DurableList<Element>, from first: Int = 0, limit: Int = 100
    ) async throws -> ListPage<Element> {
        let (elements, first, count) = readElements(ofList: list.name, from: first, limit: limit)
        return ListPage(
            elements: try elements.map { try MessageCoding.decode(Element.self, from: $0) }, first: first, count: count)
    }

    /// Returns a page of JSON elements, the index of its first element and the length of the list.
    package func readElements(
        ofList list: String, from first: Int, limit: Int
    ) -> (elements: [Bytes], first: Int, count: Int) {
        let isCleared = outputs.cleared.contains(list)
        let new = (isCleared ? [] : lists.appended[list, default: []]) + outputs.appended[list, default: []]
        let count = count(ofList: list)
        let committed = count - new.count
        let first = max(first, 0)
        var found: [Bytes] = []
        if first < committed, let id = lists.id(of: list, grain) {
            found = calls?.lists.read(id, from: first, limit: min(limit, committed - first)) ?? []
        }
        if first + found.count >= committed {
            found += new.dropFirst(first + found.count - committed).prefix(max(limit - found.count, 0))
        }
        return (found, first, count)
    }
}

extension GrainReference {
    /// Reads a page of the committed elements of a list.
    ///
    /// - Parameters:
    ///   - list: A list that is included in the grain's handlers.
    ///   - first: The index of the first element. The default is 0.
    ///   - limit: The maximum number of elements. The default is 100.
    ///   - timeout: The maximum time to wait. The default is 10 seconds.
    ///   - newerThan: A version that the grain must exceed before the call returns (a long poll). Pass 0 to wait until
    ///     the grain exists. By default, the call does not wait.
    /// - Returns: The page and the grain's version. The page may have fewer than `limit` elements if they are large, so
    ///   use ``ListPage/next`` to continue.
    /// - Throws: `OrchestraError` if the call fails. The code is `unimplemented` if the grain does not declare the
    ///   list.
    public func elements<Element>(
        of list: DurableList<Element>, from first: Int = 0, limit: Int = 100, timeout: Duration = .seconds(10),
        newerThan: UInt64? = nil
    ) async throws(OrchestraError) -> (page: ListPage<Element>, version: UInt64) {
        let reply = try await encodedPage(
            ofList: list.name, from: first, limit: limit, timeout: timeout, newerThan: newerThan)
        return (
            try MessageCoding.decodeReply(ListPage<Element>.self, to: "elements of \(list.name)", from: reply.payload),
            reply.version
        )
    }

    /// Reads a page like ``elements(of:from:limit:timeout:newerThan:)``, and returns the JSON of its ``ListPage``.
    package func encodedPage(
        ofList list: String, from first: Int, limit: Int, timeout: Duration = .seconds(10), newerThan: UInt64?
    ) async throws(OrchestraError) -> GrainCallReply {
        let query = ReadElements(list: list, first: first, limit: limit)
        return try await handler.handle(
            GrainCallRequest(
                requestID: "query", grain: id, kind: .query, method: ReadElements.name,
                payload: try MessageCoding.encode(query), timeLeft: timeout, newerThan: newerThan))
    }
}

/// The built-in query that reads a page of a grain's list.
package struct ReadElements: GrainQuery {
    package typealias Reply = JSONDocument
    /// A reserved name that does not collide with application queries.
    package static let name = "orchestra.elements"

    package var list: String
    package var first: Int
    package var limit: Int
    /// The size limit of the reply. It is not encoded, so only the grain's own queries can raise it to read all
    /// elements.
    package var maximumBytes = ListStore.maximumReadBytes

    private enum CodingKeys: CodingKey {
        case list, first, limit
    }

    package init(list: String, first: Int, limit: Int) {
        self.list = list
        self.first = max(first, 0)
        self.limit = limit
    }

}

/// The state of a grain's lists at the start of a turn.
package struct TurnLists: Sendable {
    /// The lists. Their counts include the elements that earlier turns of the batch appended.
    package var lists: [GrainList] = []
    /// The uncommitted elements that earlier turns of the batch appended.
    package var appended: [String: [Bytes]] = [:]

    package init(lists: [GrainList] = [], appended: [String: [Bytes]] = [:]) {
        self.lists = lists
        self.appended = appended
    }

    package mutating func clear(_ names: Set<String>) {
        guard !names.isEmpty else { return }
        lists.removeAll { names.contains($0.name) }
        for name in names { appended[name] = nil }
    }

    /// Appends elements. `life` is the creation version for any list that does not exist yet.
    package mutating func append(_ elements: [String: [Bytes]], life: Int64) {
        guard !elements.isEmpty else { return }
        for (name, new) in elements.sorted(by: { $0.key < $1.key }) {
            let place = lists.firstIndex { $0.name == name } ?? lists.endIndex
            if place == lists.endIndex { lists.append(GrainList(name: name, life: life, count: 0)) }
            lists[place].count += Int64(new.count)
            appended[name, default: []] += new
        }
    }

    package func count(of name: String) -> Int { lists.first { $0.name == name }.map { Int($0.count) } ?? 0 }

    package func id(of name: String, _ grain: GrainID) -> ListID? {
        lists.first { $0.name == name }.map { ListID(grain: grain, name: name, life: $0.life) }
    }
}
