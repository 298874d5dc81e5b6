import Crypto
package import OrchestraCore

/// The input or output of a workflow, step or signal.
package struct Payload: Codable, Sendable, Hashable {
    package var text: String
    /// Whether the text is JSON. Otherwise it is a plain string.
    package var isJSON: Bool

    /// The payload of a step that has no value.
    static let empty = Payload(text: "", isJSON: false)

    package init(text: String, isJSON: Bool) {
        self.text = text
        self.isJSON = isJSON
    }

    /// Stores a string as plain text and any other value as JSON.
    package init(_ value: JSONValue) {
        if let text = value.stringValue {
            self.init(text: text, isJSON: false)
        } else {
            self.init(text: value.jsonText, isJSON: true)
        }
    }

    /// Stores a string as plain text and any other value as ``CanonicalJSON``.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` for a value that JSON cannot hold.
    package init(_ value: some Encodable) throws(OrchestraError) {
        if let text = value as? String {
            self.init(text: text, isJSON: false)
        } else {
            self.init(text: String(decoding: try CanonicalJSON.encode(value), as: UTF8.self), isJSON: true)
        }
    }

    /// Encodes any value, including a string, as ``CanonicalJSON``.
    package static func json(_ value: some Encodable) throws(OrchestraError) -> Payload {
        Payload(text: String(decoding: try CanonicalJSON.encode(value), as: UTF8.self), isJSON: true)
    }

    /// Returns a digest that distinguishes a repeated start from a different start with the same id.
    ///
    /// The digest is the SHA-256 of the workflow's name, a NUL byte and the input, in lowercase hexadecimal. The order
    /// of JSON members does not affect it.
    ///
    /// - Parameters:
    ///   - workflow: The workflow's name.
    ///   - instant: The start time, if the caller specified one.
    ///   - origin: The workflow and step that a fork was made from. See ``StartWorkflow/origin``.
    package func digest(of workflow: String, at instant: Timestamp? = nil, origin: String? = nil) -> String {
        var bytes = Bytes(text.utf8)
        if isJSON, let value = try? JSONValue(parsing: bytes), let sorted = try? Payload.sortedJSON(value) {
            bytes = sorted
        }
        if let instant { bytes += [0] + Bytes("at \(instant.millisecondsSinceEpoch)".utf8) }
        if let origin { bytes += [0] + Bytes("from \(origin)".utf8) }
        return Hexadecimal.text(of: SHA256.hash(data: Bytes(workflow.utf8) + [0] + bytes))
    }

    /// Returns the JSON that a digest is computed from. Digests are stored, so these bytes must never change.
    ///
    /// Members are sorted by their escaped names. `JSONEncoder` sorts by the unescaped names, which gives another order
    /// if a name contains a quote or a control character.
    private static func sortedJSON(_ value: JSONValue) throws -> Bytes {
        var text: [UInt8] = []
        try writeSorted(value, to: &text)
        return text[...]
    }

    private static func writeSorted(_ value: JSONValue, to text: inout [UInt8]) throws {
        if let elements = value.arrayValue {
            text.append(UInt8(ascii: "["))
            for (index, element) in elements.enumerated() {
                if index > 0 { text.append(UInt8(ascii: ",")) }
                try writeSorted(element, to: &text)
            }
            text.append(UInt8(ascii: "]"))
        } else if let object = value.objectValue {
            let members = try object.map { (quotedName: try MessageCoding.encode($0.key), value: $0.value) }
                .sorted { precedes($0.quotedName, $1.quotedName) }
            text.append(UInt8(ascii: "{"))
            for (index, member) in members.enumerated() {
                if index > 0 { text.append(UInt8(ascii: ",")) }
                text += member.quotedName
                text.append(UInt8(ascii: ":"))
                try writeSorted(member.value, to: &text)
            }
            text.append(UInt8(ascii: "}"))
        } else {
            text += try MessageCoding.encode(value)
        }
    }

    /// Compares two quoted names byte by byte, without their closing quotation marks.
    private static func precedes(_ left: Bytes, _ right: Bytes) -> Bool {
        // Generic algorithms are much slower in the unoptimized development build.
        left.withUnsafeBytes { left in
            right.withUnsafeBytes { right in
                let end = min(left.count, right.count) - 1
                var index = 0
                while index < end, left[index] == right[index] { index += 1 }
                return index < end ? left[index] < right[index] : left.count < right.count
            }
        }
    }

    /// Decodes a workflow from its input, which is a JSON object with the workflow's properties.
    ///
    /// If the workflow has exactly one required property and that property is a string, the input can also be a plain
    /// string.
    ///
    /// - Parameter sole: The name of that property, or `nil` if there is none.
    func properties<W: Workflow>(of _: W.Type, sole: String?) throws(OrchestraError) -> W {
        let bytes = Bytes(text.utf8)
        let isObject = isJSON && bytes.first == UInt8(ascii: "{")
        guard let sole, !isObject else { return try MessageCoding.decode(W.self, from: bytes) }
        if isJSON || text.hasPrefix("{"), let value = try? JSONValue(parsing: bytes) {
            if value[sole] != nil { return try MessageCoding.decode(W.self, from: bytes) }
            if isJSON, value.stringValue == nil { return try MessageCoding.decode(W.self, from: bytes) }
            if isJSON {
                return try MessageCoding.decode(W.self, from: JSONValue.object([(sole, value)]).jsonBytes[...])
            }
        }
        return try MessageCoding.decode(W.self, from: JSONValue.object([(sole, .string(text))]).jsonBytes[...])
    }

    /// Decodes the payload.
    ///
    /// Decoding as a `String` always succeeds: other values are returned as JSON text, and `null` as an empty string.
    package func decode<Value: Decodable>(_: Value.Type) throws(OrchestraError) -> Value {
        if !isJSON {
            if let text = text as? Value { return text }
            // The text may be a value that is encoded as a string, such as a UUID. Empty text is tried as `null`.
            if let value = try? MessageCoding.decode(Value.self, from: JSONValue.string(text).jsonBytes[...]) {
                return value
            }
            if text.isEmpty, let value = try? MessageCoding.decode(Value.self, from: Bytes("null".utf8)) {
                return value
            }
        }
        do throws(OrchestraError) {
            return try MessageCoding.decode(Value.self, from: Bytes(text.utf8))
        } catch {
            // A user who sends `4711` or an empty body may not know that a string is expected.
            guard let text = (text == "null" ? "" : text) as? Value else { throw error }
            return text
        }
    }
}
