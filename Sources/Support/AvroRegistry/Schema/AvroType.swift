package import OrchestraAvro
package import OrchestraCore

/// A type within a schema.
///
/// Records, enums and fixed types are referenced by their index in ``AvroSchema/definitions``, which allows recursive
/// schemas to be plain values.
package indirect enum AvroType: Sendable, Hashable {
    /// A primitive type. The logical type is preserved as written, even if it is unknown. A decimal is stored as
    /// `decimal(precision,scale)`, because those attributes determine the meaning of the bytes.
    case primitive(AvroPrimitive, logicalType: String?)
    case array(AvroType)
    case map(AvroType)
    case union([AvroType])
    case named(Int)
}

package enum AvroPrimitive: String, Sendable, Hashable, CaseIterable {
    case null, boolean, int, long, float, double, bytes, string
}

/// A record, enum or fixed type.
package struct AvroDefinition: Sendable, Hashable {
    package enum Shape: Sendable, Hashable {
        case record([AvroField])
        case enumeration(symbols: [String], defaultSymbol: String?)
        case fixed(size: Int, logicalType: String?)
    }

    package var name: AvroName
    package var aliases: [AvroName]
    package var documentation: String?
    package var shape: Shape

    /// The kind of definition: `record`, `enum` or `fixed`.
    package var kind: String {
        switch shape {
        case .record: "record"
        case .enumeration: "enum"
        case .fixed: "fixed"
        }
    }

    package var fields: [AvroField] {
        guard case .record(let fields) = shape else { return [] }
        return fields
    }

    /// Returns whether this type's name matches the writer's name for the purpose of schema resolution.
    ///
    /// As in Java's `SchemaCompatibility`, the names match if they are equal without their namespaces, or if one of
    /// this type's aliases is the writer's full name.
    package func accepts(nameOf writer: AvroDefinition) -> Bool {
        name.short == writer.name.short || aliases.contains(writer.name)
    }
}

package struct AvroField: Sendable, Hashable {
    package var name: String
    package var aliases: [String]
    package var documentation: String?
    package var type: AvroType
    package var defaultJSON: JSONValue?
    /// The default as a value of the field's type. It is set after the whole schema has been parsed.
    package var defaultValue: AvroValue?
}

/// A full Avro name, which consists of a namespace and a short name.
package struct AvroName: Sendable, Hashable, CustomStringConvertible {
    /// The namespace, or an empty string if the name has none.
    package var namespace: String
    package var short: String

    package var description: String { namespace.isEmpty ? short : namespace + "." + short }

    package init(namespace: String, short: String) {
        self.namespace = namespace
        self.short = short
    }

    /// Parses a full or short name.
    ///
    /// - Parameters:
    ///   - name: A full name if it contains a dot, and a short name otherwise.
    ///   - namespace: The namespace to use if `name` is a short name.
    package init(_ name: String, namespace: String) {
        if let dot = name.lastIndex(of: ".") {
            self.init(namespace: String(name[..<dot]), short: String(name[name.index(after: dot)...]))
        } else {
            self.init(namespace: namespace, short: name)
        }
    }

    /// Whether every component starts with an ASCII letter or `_` and contains only ASCII letters, digits and `_`.
    package var isValid: Bool {
        AvroName.isValidPart(short)
            && (namespace.isEmpty
                || namespace.split(separator: ".", omittingEmptySubsequences: false)
                    .allSatisfy { AvroName.isValidPart(String($0)) })
    }

    package static func isValidPart(_ part: String) -> Bool {
        guard let first = part.utf8.first, isLetter(first) else { return false }
        return part.utf8.allSatisfy { isLetter($0) || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
    }

    private static func isLetter(_ byte: UInt8) -> Bool {
        (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte)
            || (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains(byte) || byte == UInt8(ascii: "_")
    }
}
