#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// Encodes and decodes `Codable` values as JSON two to three times as fast as Foundation.
///
/// The results match those of Foundation's coders with sorted keys. For unusual or invalid input, the fast path stops
/// and Foundation starts over, so Foundation determines the result or error.
enum JSONCoder {
    /// Dates are RFC 3339 text. A date outside that format's years is a number of seconds since 2001, as in Foundation.
    static let dateEncoding = JSONEncoder.DateEncodingStrategy.custom { date, encoder in
        try date.rfc3339?.encode(to: encoder) ?? date.encode(to: encoder)
    }
    private static let encoder: JSONEncoder = {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        encoder.dateEncodingStrategy = dateEncoding
        return encoder
    }()
    static let decoder: JSONDecoder = {
        let decoder = JSONDecoder()
        decoder.dateDecodingStrategy = .custom { decoder in
            let value = try decoder.singleValueContainer()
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
    }()

    /// Encodes a value with sorted keys, so that the same value always produces the same bytes.
    ///
    /// - Throws: The same errors as `JSONEncoder`.
    static func encode<Value: Encodable>(_ value: Value) throws -> Bytes {
        try encodeQuickly(value) ?? Bytes(encoder.encode(value))
    }

    /// Decodes a value. Throws the same errors as `JSONDecoder`.
    static func decode<Value: Decodable>(_ type: Value.Type, from text: Bytes) throws -> Value {
        if let value = decodeQuickly(type, from: text) { return value }
        return try decoder.decode(type, from: Data(text))
    }

    /// Encodes a value on the fast path, or returns `nil` if Foundation must encode it.
    static func encodeQuickly<Value: Encodable>(_ value: Value) -> Bytes? {
        let text = JSONOutput()
        guard (try? text.append(value)) != nil, !text.needsFallback else { return nil }
        return text.bytes[...]
    }

    /// Decodes a value on the fast path, or returns `nil` if Foundation must decode it.
    static func decodeQuickly<Value: Decodable>(_ type: Value.Type, from text: Bytes) -> Value? {
        text.withUnsafeBufferPointer { text in
            var input = JSONInput(text)
            defer { if !isKnownUniquelyReferenced(&input) { input.keepText() } }
            guard input.scan(), let value = try? input.decode(type, at: 0), !input.needsFallback else { return nil }
            return value
        }
    }
}

/// Reinterprets a generic value as `Known` without a dynamic cast. The caller must have checked that the types are
/// equal.
package func same<Value, Known>(_ value: Value, _ type: Known.Type) -> Known {
    assert(Value.self == Known.self)
    return unsafeBitCast(value, to: type)
}
