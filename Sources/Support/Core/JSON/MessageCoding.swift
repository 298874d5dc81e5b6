/// A reply that is already encoded as JSON and is sent unchanged.
package struct JSONDocument: Codable, Sendable, Hashable {
    package let bytes: Bytes

    package init(_ value: JSONValue) { bytes = value.jsonBytes[...] }

    fileprivate init(bytes: Bytes) { self.bytes = bytes }

    private enum CodingKeys: CodingKey {
        case bytes
    }

    package init(from decoder: any Decoder) throws {
        bytes = Bytes(try decoder.container(keyedBy: CodingKeys.self).decode([UInt8].self, forKey: .bytes))
    }

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(Array(bytes), forKey: .bytes)
    }
}

/// Encodes commands, queries and replies. The format is JSON so that nodes of different versions can interoperate.
package enum MessageCoding {
    /// Encodes a value as JSON.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` for a value that JSON cannot represent, such as NaN.
    package static func encode(_ value: some Encodable) throws(OrchestraError) -> Bytes {
        // Compare the types first, because a failing cast is slower.
        if type(of: value) == JSONDocument.self, let document = value as? JSONDocument { return document.bytes }
        do {
            return try JSONCoder.encode(value)
        } catch {
            throw OrchestraError(
                .invalidArgument, "\(type(of: value)) cannot be encoded as JSON.", cause: error)
        }
    }

    /// Decodes a value from JSON.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` and a message that names the missing or invalid property.
    package static func decode<Value: Decodable>(_: Value.Type, from bytes: Bytes) throws(OrchestraError) -> Value {
        if Value.self == JSONDocument.self, let document = JSONDocument(bytes: bytes) as? Value { return document }
        do {
            return try JSONCoder.decode(Value.self, from: bytes)
        } catch {
            throw OrchestraError(.invalidArgument, JSONMismatch(error, of: Value.self, text: bytes).description)
        }
    }

    /// Encodes a value as a JSON string.
    package static func text(_ value: some Encodable) throws(OrchestraError) -> String {
        String(decoding: try encode(value), as: UTF8.self)
    }

    /// Decodes the reply to the command or query named `method`.
    package static func decodeReply<Reply: Decodable>(
        _: Reply.Type, to method: String, from bytes: Bytes
    ) throws(OrchestraError) -> Reply {
        do {
            return try decode(Reply.self, from: bytes)
        } catch {
            throw OrchestraError(
                error.code, "The reply to \(method) cannot be decoded: \(error.message).",
                nextStep: "Check that the caller and the silo use compatible versions of the reply type.")
        }
    }
}
