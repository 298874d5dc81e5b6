/// A tree of the JSON properties that a type recognizes, learned from the texts decoded so far.
///
/// The tree is used to detect quickly whether a text has properties that only a newer version of the type knows. When a
/// text contains a new path, ``LayeredDecoder`` records which names the type's coding keys accept there. After that,
/// scanning a text is much faster than decoding it.
struct KnownProperties: Sendable {
    private enum Content: Sendable {
        /// No object or array has been seen at this path.
        case unseen
        /// The type decodes the value as a unit.
        case whole
        /// An array or dictionary, in which no member is unknown. The payload has at most one node, which describes all
        /// members.
        case alike([KnownProperties])
        case named([Member])
    }

    private struct Member: Sendable {
        let name: [UInt8]
        var isKnown: Bool
        var value = KnownProperties()
    }

    private var content = Content.unseen

    /// The result of scanning a text.
    enum Finding: Int {
        /// The text has only known properties.
        case familiar
        /// The text has properties that the type does not know.
        case unknown
        /// The text has a path that has not been learned yet.
        case unseen
    }

    func finding(in text: Bytes) -> Finding {
        text.withUnsafeBufferPointer { text in
            var reader = Reader(text: text)
            reader.read(self)
            return reader.finding
        }
    }

    // MARK: Learning

    mutating func change(at place: ArraySlice<PropertyStep>, _ body: (inout KnownProperties) -> Void) {
        guard let step = place.first else { return body(&self) }
        let rest = place.dropFirst()
        switch (step, content) {
        case (.any, .alike(var members)):
            content = .whole
            if members.isEmpty { members.append(KnownProperties()) }
            members[0].change(at: rest, body)
            content = .alike(members)
        case (.name(let name), .named(var members)):
            guard let index = members.firstIndex(where: { $0.name == name }) else { return }
            content = .whole
            members[index].value.change(at: rest, body)
            content = .named(members)
        default: break
        }
    }

    /// Records that an object or array occurs at this path.
    mutating func recordContainer() {
        if case .unseen = content { content = .whole }
    }

    /// Records that the value is an array or dictionary.
    mutating func open() {
        if case .alike = content { return }
        content = .alike([])
    }

    /// Records that a member with this name occurs at this path.
    mutating func add(_ name: [UInt8], isKnown: Bool) {
        var members: [Member] = if case .named(let members) = content { members } else { [] }
        content = .whole
        if let index = members.firstIndex(where: { $0.name == name }) {
            // A type may decode one object with several key types. A name is known if any of them accepts it.
            members[index].isKnown = members[index].isKnown || isKnown
        } else {
            members.append(Member(name: name, isKnown: isKnown))
        }
        content = .named(members)
    }

    // MARK: Lookup

    /// The node for a member's value, or `nil` if the type does not know the member.
    subscript(name: String) -> KnownProperties? {
        switch content {
        case .unseen, .whole: KnownProperties()
        case .alike(let members): members.first ?? KnownProperties()
        case .named(let members): members.first { $0.name == Array(name.utf8) && $0.isKnown }?.value
        }
    }

    /// The node for an array's elements.
    var element: KnownProperties {
        if case .alike(let members) = content { members.first ?? KnownProperties() } else { KnownProperties() }
    }

    // MARK: Scanning

    /// A scanner for text that has already been decoded or encoded, and is therefore well-formed.
    private struct Reader {
        let text: UnsafeBufferPointer<UInt8>
        var position = 0
        var finding = Finding.familiar

        /// Scans one value. If `known` is `nil`, the value is skipped.
        mutating func read(_ known: KnownProperties?) {
            switch next() {
            case UInt8(ascii: "{"): readMembers(known, areNamed: true)
            case UInt8(ascii: "["): readMembers(known, areNamed: false)
            case UInt8(ascii: "\""): _ = readString()
            default:
                while position < text.count, !Reader.isEnd(text[position]) { position += 1 }
            }
        }

        private mutating func readMembers(_ known: KnownProperties?, areNamed: Bool) {
            position += 1
            var place = 0
            while true {
                switch next() {
                case nil: return
                case UInt8(ascii: "}"), UInt8(ascii: "]"):
                    position += 1
                    return
                case UInt8(ascii: ","), UInt8(ascii: ":"): position += 1
                default:
                    guard areNamed else {
                        read(member(of: known))
                        continue
                    }
                    let name = readString()
                    _ = next()
                    position += 1
                    read(member(name, of: known, after: &place))
                }
            }
        }

        /// Looks up a member. The search starts at `place`, after the previous match, because members usually keep
        /// their order.
        private mutating func member(
            _ name: Slice<UnsafeBufferPointer<UInt8>>, of known: KnownProperties?, after place: inout Int
        ) -> KnownProperties? {
            guard case .named(let members) = known?.content else { return member(of: known) }
            for offset in members.indices {
                let index = (place + offset) % members.count
                guard members[index].name.count == name.count, members[index].name.elementsEqual(name) else { continue }
                place = index + 1
                if members[index].isKnown { return members[index].value }
                note(.unknown)
                return nil
            }
            note(.unseen)
            return nil
        }

        private mutating func member(of known: KnownProperties?) -> KnownProperties? {
            switch known?.content {
            case nil, .whole, .named: return nil
            case .alike(let members): return members.first ?? KnownProperties()
            case .unseen:
                note(.unseen)
                return nil
            }
        }

        private mutating func note(_ found: Finding) {
            if found.rawValue > finding.rawValue { finding = found }
        }

        /// Skips whitespace and returns the next byte without consuming it.
        private mutating func next() -> UInt8? {
            while position < text.count {
                guard Reader.isSpace(text[position]) else { return text[position] }
                position += 1
            }
            return nil
        }

        /// Consumes a string and returns the raw bytes between its quotes.
        private mutating func readString() -> Slice<UnsafeBufferPointer<UInt8>> {
            position += 1
            let start = position
            while position < text.count, text[position] != UInt8(ascii: "\"") {
                position += text[position] == UInt8(ascii: "\\") ? 2 : 1
            }
            let end = min(position, text.count)
            position = end + 1
            return text[start..<end]
        }

        private static func isSpace(_ byte: UInt8) -> Bool { byte == 0x20 || (0x09...0x0D).contains(byte) }

        private static func isEnd(_ byte: UInt8) -> Bool {
            byte == UInt8(ascii: ",") || byte == UInt8(ascii: "}") || byte == UInt8(ascii: "]") || isSpace(byte)
        }
    }
}

/// One component of the path from a value to a nested value.
enum PropertyStep: Hashable {
    /// A property, identified by its JSON-escaped name.
    case name([UInt8])
    /// Any member of an array or dictionary.
    case any
}
