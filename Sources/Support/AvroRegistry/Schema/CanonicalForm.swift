/// Avro's Parsing Canonical Form: a normalized text that contains only the parts of a schema that affect decoding.
enum CanonicalForm {
    /// Returns the canonical form of a type.
    ///
    /// - Parameter fillingEmptyTypes: Whether to replace the types that avro-c cannot handle with types that have the
    ///   same encoding. A record without fields gets a `null` field, and a zero-size fixed type becomes such a record.
    ///   An enum without symbols, which has no values, gets one symbol.
    static func text(of type: AvroType, _ definitions: [AvroDefinition], fillingEmptyTypes: Bool = false) -> String {
        var defined: Set<Int> = []
        let complete = fillingEmptyTypes ? definitions.map(filled) : definitions
        return text(of: type, definitions: complete, defined: &defined)
    }

    private static func filled(_ definition: AvroDefinition) -> AvroDefinition {
        var definition = definition
        let nothing = AvroField(name: "nothing", aliases: [], type: .primitive(.null, logicalType: nil))
        switch definition.shape {
        case .record(let fields) where fields.isEmpty: definition.shape = .record([nothing])
        case .fixed(size: 0, _): definition.shape = .record([nothing])
        case .enumeration(let symbols, _) where symbols.isEmpty:
            definition.shape = .enumeration(symbols: ["nothing"], defaultSymbol: nil)
        default: break
        }
        return definition
    }

    private static func text(of type: AvroType, definitions: [AvroDefinition], defined: inout Set<Int>) -> String {
        switch type {
        case .primitive(let primitive, _): return "\"\(primitive.rawValue)\""
        case .array(let element):
            return "{\"type\":\"array\",\"items\":\(text(of: element, definitions: definitions, defined: &defined))}"
        case .map(let element):
            return "{\"type\":\"map\",\"values\":\(text(of: element, definitions: definitions, defined: &defined))}"
        case .union(let branches):
            return "["
                + branches.map { text(of: $0, definitions: definitions, defined: &defined) }.joined(separator: ",")
                + "]"
        case .named(let index):
            let definition = definitions[index]
            guard defined.insert(index).inserted else { return "\"\(definition.name)\"" }
            let head = "{\"name\":\"\(definition.name)\",\"type\":\"\(definition.kind)\","
            switch definition.shape {
            case .fixed(let size, _): return head + "\"size\":\(size)}"
            case .enumeration(let symbols, _):
                return head + "\"symbols\":[" + symbols.map { "\"\($0)\"" }.joined(separator: ",") + "]}"
            case .record(let fields):
                let texts = fields.map { field -> String in
                    let fieldType = text(of: field.type, definitions: definitions, defined: &defined)
                    return "{\"name\":\"\(field.name)\",\"type\":\(fieldType)}"
                }
                return head + "\"fields\":[" + texts.joined(separator: ",") + "]}"
            }
        }
    }

    /// Computes the CRC-64-AVRO fingerprint. See "Schema Fingerprints" in the Avro specification.
    static func fingerprint(_ text: String) -> UInt64 {
        text.utf8.reduce(emptyFingerprint) { crc, byte in
            (crc >> 8) ^ fingerprintTable[Int(UInt8(truncatingIfNeeded: crc) ^ byte)]
        }
    }

    private static let emptyFingerprint: UInt64 = 0xc15d_213a_a4d7_a795

    private static let fingerprintTable: [UInt64] = (0..<256).map { index in
        (0..<8).reduce(UInt64(index)) { crc, _ in (crc >> 1) ^ (emptyFingerprint & (0 &- (crc & 1))) }
    }
}
