#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// A readable explanation of why a JSON text cannot be decoded as a type.
struct JSONMismatch: Error, CustomStringConvertible {
    /// The size in bytes up to which a text is decoded a second time, which is slow.
    private static let maximumRedecodedSize = 16 << 10

    let description: String

    /// Explains the error that a decoder threw while it decoded `text` as `type`.
    init<Value: Decodable>(_ error: any Error, of type: Value.Type, text: Bytes) {
        guard text.withUnsafeBytes(JSONMeasurement.init(of:)).isCheapToParse else {
            // Without the document, the explanation only lacks the value that was found.
            description = Explanation(type: type, document: .none).text(error)
            return
        }
        do throws(JSONParseError) {
            let document = try JSONValue(parsing: text)
            description = Explanation(type: type, document: document).text(
                JSONMismatch.exact(error, decoding: type, from: text))
        } catch {
            description = "\(type) cannot be decoded from invalid JSON: \(error)"
        }
    }

    /// Decodes again to find the coding path of an out-of-range number, which Foundation's decoder omits.
    private static func exact<Value: Decodable>(_ error: any Error, decoding type: Value.Type, from text: Bytes)
        -> any Error
    {
        guard case DecodingError.dataCorrupted(let context) = error, context.codingPath.isEmpty,
            text.count <= maximumRedecodedSize
        else { return error }
        do {
            _ = try JSONCoder.decoder.withDecoder(of: Data(CombiningMarks.limited(inJSON: text))) { decoder in
                try LayeredDecoder(upper: decoder, lower: nil, notes: PropertyNotes(KnownProperties()), place: [])
                    .decode(type)
            }
            return error
        } catch let exact {
            return exact
        }
    }
}

private struct Explanation {
    let type: Any.Type
    let document: JSONValue?

    func text(_ error: any Error) -> String {
        switch error as? DecodingError {
        case .keyNotFound(let key, let context):
            // List the names that the type does not know, because one of them may be a typo of the missing name.
            let unknownNames = (document?.value(at: context.codingPath)?.names ?? [])
                .filter { Swift.type(of: key).init(stringValue: $0) == nil }
                .prefix(5).map { "\"\(path(context.codingPath + [AnyKey(stringValue: $0)]))\"" }
            return "\(type) needs \"\(path(context.codingPath + [key]))\""
                + (unknownNames.isEmpty ? "" : ", but the JSON has " + unknownNames.joined(separator: ", "))
        case .typeMismatch(let expected, let context), .valueNotFound(let expected, let context):
            let subject = subject(context.codingPath)
            guard let found = document?.value(at: context.codingPath), let difference = found.difference(from: expected)
            else { return "\(subject) is not a valid \(expected): \(context.debugDescription)" }
            return "\(subject) must be \(difference)"
        case .dataCorrupted(let context):
            let found = document?.value(at: context.codingPath)?.jsonText.prefix(80) ?? "read"
            return "\(subject(context.codingPath)) cannot be \(found): \(context.debugDescription)"
        default: return "\(type) cannot be decoded: \(error)"
        }
    }

    private func subject(_ keys: [any CodingKey]) -> String {
        keys.isEmpty ? "\(type)" : "\"\(path(keys))\" of \(type)"
    }

    /// Formats a coding path, such as `account.entries[3].amount`.
    private func path(_ keys: [any CodingKey]) -> String {
        keys.reduce(into: "") { text, key in
            if let index = key.intValue {
                text += "[\(index)]"
            } else {
                text += (text.isEmpty ? "" : ".") + key.stringValue
            }
        }
    }
}

extension JSONValue {
    fileprivate var names: [String] {
        if case .object(let members) = self { members.map { $0.name } } else { [] }
    }

    /// Returns the value at a coding path.
    fileprivate func value(at path: [any CodingKey]) -> JSONValue? {
        var value = self
        for key in path {
            if case .array(let elements) = value, let index = key.intValue {
                guard elements.indices.contains(index) else { return nil }
                value = elements[index]
            } else {
                guard let member = value[key.stringValue] else { return nil }
                value = member
            }
        }
        return value
    }

    /// Describes a type mismatch, such as "an integer, not a string". Returns `nil` if the type has no JSON equivalent
    /// or the kinds match.
    fileprivate func difference(from type: Any.Type) -> String? {
        let expected: String
        switch type {
        case let type as any FixedWidthInteger.Type:
            guard case .number(let text) = self else { return "an integer, not \(kind)" }
            let isWhole = !text.contains { ".eE".contains($0) }
            return "an integer\(isWhole ? JSONValue.range(of: type) : ""), not \(text)"
        case is any BinaryFloatingPoint.Type: expected = "a number"
        case is String.Type: expected = "a string"
        case is Bool.Type: expected = "a boolean"
        case is [Any].Type: expected = "an array"
        case is [String: Any].Type: expected = "an object"
        default: return nil
        }
        return expected == kind ? nil : "\(expected), not \(kind)"
    }

    private static func range<Integer: FixedWidthInteger>(of type: Integer.Type) -> String {
        " from \(type.min) to \(type.max)"
    }
}
