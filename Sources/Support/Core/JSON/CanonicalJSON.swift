#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// Encodes equal values as equal bytes in every process, in a form that people and models can read.
///
/// Object members, set elements and dictionary entries are sorted, and times are RFC 3339 texts. Replay, forks and
/// approvals rely on this when they compare inputs as text.
package enum CanonicalJSON {
    /// Returns the canonical encoding of a value.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` for a value that JSON cannot represent, such as NaN.
    package static func encode(_ value: some Encodable) throws(OrchestraError) -> Bytes {
        do {
            return try EncodingNode<Format>(encoding: value).bytes
        } catch {
            throw error as? OrchestraError
                ?? OrchestraError(.invalidArgument, "\(type(of: value)) cannot be encoded as JSON.", cause: error)
        }
    }

    fileprivate enum Format: EncodingFormat {
        static let null = Bytes("null".utf8)

        private static let scalarTypes = Set(
            ([
                String.self, Bool.self, Double.self, Float.self, Int.self, Int8.self, Int16.self, Int32.self,
                Int64.self, Int128.self, UInt.self, UInt8.self, UInt16.self, UInt32.self, UInt64.self, UInt128.self,
                Data.self, URL.self, Decimal.self,
            ] as [Any.Type]).map(ObjectIdentifier.init))

        static func scalar<Value: Encodable>(for value: Value) throws -> Bytes? {
            if let time = time(value) { return try MessageCoding.encode(time) }
            return scalarTypes.contains(ObjectIdentifier(Value.self)) ? try MessageCoding.encode(value) : nil
        }

        private static func time<Value>(_ value: Value) -> String? {
            if Value.self == Date.self { return same(value, Date.self).rfc3339 }
            guard Value.self == Timestamp.self else { return nil }
            let instant = same(value, Timestamp.self)
            return Timestamp.rfc3339Range.contains(instant) ? instant.rfc3339 : nil
        }

        static func sort(_ node: EncodingNode<Format>, entryLength: Int) {
            // The members of every object are sorted when they are written.
            guard let all = node.elements else { return }
            let entries = stride(from: 0, to: all.count, by: entryLength).map { start in
                (order: all[start].bytes, nodes: all[start..<min(start + entryLength, all.count)])
            }
            node.elements = entries.sorted { $0.order.lexicographicallyPrecedes($1.order) }.flatMap(\.nodes)
        }
    }
}

extension EncodingNode where Format == CanonicalJSON.Format {
    fileprivate var bytes: Bytes {
        var text: [UInt8] = []
        write(to: &text)
        return text[...]
    }

    private func write(to text: inout [UInt8]) {
        if let scalar { return text += scalar }
        if let elements {
            text.append(UInt8(ascii: "["))
            for (index, element) in elements.enumerated() {
                if index > 0 { text.append(UInt8(ascii: ",")) }
                element.write(to: &text)
            }
            return text.append(UInt8(ascii: "]"))
        }
        text.append(UInt8(ascii: "{"))
        let unique = Dictionary(members ?? []) { _, last in last }
        let sorted = unique.sorted { $0.key.utf8.lexicographicallyPrecedes($1.key.utf8) }
        for (index, (name, member)) in sorted.enumerated() {
            if index > 0 { text.append(UInt8(ascii: ",")) }
            text += JSONValue.string(name).jsonBytes
            text.append(UInt8(ascii: ":"))
            member.write(to: &text)
        }
        text.append(UInt8(ascii: "}"))
    }
}

extension Date {
    /// The Unix time of Foundation's reference date, 2001-01-01, in seconds.
    private static let referenceTime: Int64 = 978_307_200

    /// The date with as many decimals as ``init(rfc3339:)`` needs to restore it, or `nil` outside the years 0000 to
    /// 9999.
    var rfc3339: String? {
        let seconds = timeIntervalSinceReferenceDate.rounded(.down)
        guard abs(seconds) < 1e12 else { return nil }
        let whole = Timestamp(millisecondsSinceEpoch: (Int64(seconds) + Date.referenceTime) * 1_000)
        guard Timestamp.rfc3339Range.contains(whole) else { return nil }
        let rounded = Timestamp(self).rfc3339
        if Date(rfc3339: rounded) == self { return rounded }
        let nanoseconds = min(Int(((timeIntervalSinceReferenceDate - seconds) * 1e9).rounded()), 999_999_999)
        func text(_ nanoseconds: Int, digits: Int) -> String {
            whole.rfc3339.dropLast(4) + String(1_000_000_000 + nanoseconds).dropFirst().prefix(digits) + "Z"
        }
        let microseconds = text(nanoseconds + 500, digits: 6)
        return Date(rfc3339: microseconds) == self ? microseconds : text(nanoseconds, digits: 9)
    }

    /// Parses an RFC 3339 text with up to nine decimals.
    init?(rfc3339 text: String) {
        guard let instant = Timestamp(rfc3339: text) else { return nil }
        let fraction = Double("0" + text.drop { $0 != "." }.prefix { $0 == "." || $0.isNumber }) ?? 0
        let seconds = (Double(instant.millisecondsSinceEpoch) / 1_000).rounded(.down) - Double(Date.referenceTime)
        self.init(timeIntervalSinceReferenceDate: seconds + fraction)
    }
}
