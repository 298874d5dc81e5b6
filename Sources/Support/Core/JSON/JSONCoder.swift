#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// Foundation's JSON coders, with the settings that Orchestra uses for messages and stored values.
enum JSONCoder {
    /// Dates are RFC 3339 text. A date outside that format's years is a number of seconds since 2001, as in Foundation.
    private static let dateEncoding = JSONEncoder.DateEncodingStrategy.custom { date, encoder in
        try date.rfc3339?.encode(to: encoder) ?? date.encode(to: encoder)
    }
    private static let encoder: JSONEncoder = {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        encoder.dateEncodingStrategy = dateEncoding
        return encoder
    }()
    /// The size in bytes from which a text gets a ``SourceDocument``. Smaller texts share one decoder.
    private static let largeTextSize = 2 << 10

    static let decoder = makeDecoder()

    private static func makeDecoder() -> JSONDecoder {
        let decoder = JSONDecoder()
        decoder.dateDecodingStrategy = .custom { decoder in
            let value = try decoder.singleValueContainer()
            // A failed attempt is slow, so the usual form comes first. The code below reports any error.
            if let text = try? value.decode(String.self), let date = Date(rfc3339: text) { return date }
            if let seconds = try? value.decode(Double.self) {
                let date = Date(timeIntervalSinceReferenceDate: seconds)
                // Any other number is ambiguous: most callers would mean seconds or milliseconds since 1970.
                guard date.rfc3339 != nil else { return date }
                throw DecodingError.dataCorruptedError(
                    in: value, debugDescription: "expected a time such as 2027-01-04T08:00:00Z")
            }
            return try Date(rfc3339: value.decode(String.self)) ?? Date(value.decode(Timestamp.self))
        }
        return decoder
    }

    /// Encodes a value with sorted keys, so that the same value always produces the same bytes.
    ///
    /// - Throws: The same errors as `JSONEncoder`.
    static func encode<Value: Encodable>(_ value: Value) throws -> Bytes {
        Bytes(try encoder.encode(value))
    }

    /// Decodes a value. Throws the errors of `JSONDecoder` and of ``DecoderLimits``.
    static func decode<Value: Decodable>(_ type: Value.Type, from text: Bytes) throws -> Value {
        // Foundation would read such a text as UTF-16 or UTF-32, which the gateway's limits do not recognize as JSON.
        guard !text.prefix(4).contains(0), !text.starts(with: [0xFE, 0xFF]), !text.starts(with: [0xFF, 0xFE]) else {
            throw DecodingError.dataCorrupted(
                DecodingError.Context(codingPath: [], debugDescription: "The text is not UTF-8."))
        }
        try text.withUnsafeBufferPointer(DecoderLimits.check)
        let text = CombiningMarks.limited(inJSON: text)
        guard text.count >= largeTextSize else { return try decoder.decode(type, from: Data(text)) }
        let decoder = makeDecoder()
        decoder.userInfo[SourceDocument.key] = SourceDocument(text)
        return try decoder.decode(type, from: Data(text))
    }
}

/// Reinterprets a generic value as `Known` without a dynamic cast. The caller must have checked that the types are
/// equal.
package func same<Value, Known>(_ value: Value, _ type: Known.Type) -> Known {
    assert(Value.self == Known.self)
    return unsafeBitCast(value, to: type)
}
