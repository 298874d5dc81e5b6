/// One reason why data written with one schema cannot be read with another, in the terms that schema registries use.
package struct AvroIncompatibility: Sendable, Hashable, CustomStringConvertible {
    /// The kinds of incompatibility. They correspond to Java's `SchemaCompatibility.SchemaIncompatibilityType`.
    package enum Kind: String, Sendable, Hashable {
        /// The names of two named types differ, and no alias matches.
        case nameMismatch = "NAME_MISMATCH"
        /// Two fixed types have different sizes.
        case fixedSizeMismatch = "FIXED_SIZE_MISMATCH"
        /// The reader's enum lacks some of the writer's symbols and has no default.
        case missingEnumSymbols = "MISSING_ENUM_SYMBOLS"
        /// The reader has a field without a default that the writer lacks.
        case readerFieldMissingDefaultValue = "READER_FIELD_MISSING_DEFAULT_VALUE"
        /// The writer's type differs from the reader's type and cannot be promoted to it.
        case typeMismatch = "TYPE_MISMATCH"
        /// No branch of the reader's union accepts the writer's type.
        case missingUnionBranch = "MISSING_UNION_BRANCH"
    }

    /// The kind of incompatibility.
    package var kind: Kind
    /// The location of the incompatibility, as a JSON pointer into the reader's schema.
    package var path: String
    /// The affected names, types or symbols.
    package var detail: String

    package var description: String { message(reader: "reader's", writer: "writer's") }

    /// Formats the incompatibility as a schema registry reports it.
    ///
    /// - Parameters:
    ///   - reader: The label for the reader's schema, such as `new` in a backward compatibility check.
    ///   - writer: The label for the writer's schema.
    /// - Returns: A string of the form `{errorType:…, description:…, additionalInfo:…}`.
    package func message(reader: String, writer: String) -> String {
        "{errorType:'\(kind.rawValue)', description:'\(explanation(reader, writer))', additionalInfo:'\(detail)'}"
    }

    private func explanation(_ reader: String, _ writer: String) -> String {
        switch kind {
        case .nameMismatch: "The name of the schema has changed (path '\(path)')"
        case .fixedSizeMismatch:
            "The size of FIXED type field at path '\(path)' in the \(reader) schema does not match with "
                + "the \(writer) schema"
        case .missingEnumSymbols:
            "The \(reader) schema is missing enum symbols '\(detail)' at path '\(path)' in the \(writer) schema"
        case .readerFieldMissingDefaultValue:
            "The field '\(detail)' at path '\(path)' in the \(reader) schema has no default value and "
                + "is missing in the \(writer) schema"
        case .typeMismatch:
            "The type (path '\(path)') of a field in the \(reader) schema does not match with the \(writer) schema"
        case .missingUnionBranch:
            "The \(reader) schema is missing a type inside a union field at path '\(path)' in the \(writer) schema"
        }
    }
}

extension AvroSchema {
    /// Checks whether this schema can read all data written with another schema.
    ///
    /// The check follows "Schema Resolution" in the Avro specification, with the same rules as Java's
    /// `SchemaCompatibility`.
    ///
    /// - Parameter writer: The schema that the data was written with.
    /// - Returns: The incompatibilities. The array is empty if every value can be read.
    package func incompatibilities(readingDataOf writer: AvroSchema) -> [AvroIncompatibility] {
        var check = CompatibilityCheck(reader: self, writer: writer)
        return check.compare(root, writer.root, path: "")
    }
}

private struct CompatibilityCheck {
    let reader: AvroSchema
    let writer: AvroSchema
    /// The results for pairs of named types that have been compared or are being compared.
    ///
    /// A pair that is still being compared counts as compatible, so that the comparison of recursive schemas
    /// terminates. An incompatible pair is reported in full at its first occurrence, and only its first reason is
    /// cached. Otherwise, a chain of records that each use the next record twice would double the reasons at every
    /// level.
    private var compared: [Pair: [AvroIncompatibility]] = [:]
    private var depth = 0

    /// The maximum length of a chain of named types that the comparison follows.
    ///
    /// The parser has a lower depth limit, but that does not bound the comparison. If the two schemas omit different
    /// fields, the comparison can enter a long chain of definitions at its far end and follow all of it.
    private static let maximumDepth = 256

    private struct Pair: Hashable {
        var reader: Int
        var writer: Int
    }

    init(reader: AvroSchema, writer: AvroSchema) {
        self.reader = reader
        self.writer = writer
    }

    mutating func compare(_ readerType: AvroType, _ writerType: AvroType, path: String) -> [AvroIncompatibility] {
        switch (readerType, writerType) {
        case (_, .union(let branches)):
            if case .union = readerType {
                return branches.enumerated().flatMap { index, branch in
                    compareUnion(readerType, branch, path: path + "/\(index)")
                }
            }
            return branches.flatMap { compare(readerType, $0, path: path) }
        case (.union, _):
            return compareUnion(readerType, writerType, path: path)
        case (.primitive(let to, _), .primitive(let from, _)):
            return to == from || to.accepts(promotionOf: from)
                ? [] : [mismatch(reader: readerType, writer: writerType, path: path)]
        case (.array(let to), .array(let from)): return compare(to, from, path: path + "/items")
        case (.map(let to), .map(let from)): return compare(to, from, path: path + "/values")
        case (.named(let to), .named(let from)): return compareNamed(to, from, path: path)
        default: return [mismatch(reader: readerType, writer: writerType, path: path)]
        }
    }

    /// Compares a non-union writer type with a reader union. At least one branch must accept the writer type.
    private mutating func compareUnion(
        _ readerType: AvroType, _ writerType: AvroType, path: String
    ) -> [AvroIncompatibility] {
        guard case .union(let branches) = readerType else { return compare(readerType, writerType, path: path) }
        for branch in branches where compare(branch, writerType, path: path).isEmpty { return [] }
        return [
            AvroIncompatibility(
                kind: .missingUnionBranch, path: path,
                detail: "reader union lacking writer type: \(writer.describe(writerType))")
        ]
    }

    private mutating func compareNamed(_ to: Int, _ from: Int, path: String) -> [AvroIncompatibility] {
        let pair = Pair(reader: to, writer: from)
        if let known = compared[pair] { return known }
        guard depth < CompatibilityCheck.maximumDepth else {
            let detail = "the chain of type references is longer than \(CompatibilityCheck.maximumDepth)"
            return [AvroIncompatibility(kind: .typeMismatch, path: path, detail: detail)]
        }
        depth += 1
        defer { depth -= 1 }
        compared[pair] = []
        let found = compareDefinitions(reader.definitions[to], writer.definitions[from], path: path)
        compared[pair] = Array(found.prefix(1))
        return found
    }

    private mutating func compareDefinitions(
        _ to: AvroDefinition, _ from: AvroDefinition, path: String
    ) -> [AvroIncompatibility] {
        guard to.kind == from.kind else {
            return [
                AvroIncompatibility(
                    kind: .typeMismatch, path: path.isEmpty ? "/" : path,
                    detail: "reader type: \(to.kind) not compatible with writer type: \(from.kind)")
            ]
        }
        // If the names differ, the types are unrelated and any further differences are meaningless.
        guard to.accepts(nameOf: from) else {
            return [AvroIncompatibility(kind: .nameMismatch, path: path + "/name", detail: "expected: \(from.name)")]
        }
        switch (to.shape, from.shape) {
        case (.fixed(let toSize, _), .fixed(let fromSize, _)) where toSize != fromSize:
            let detail = "expected: \(fromSize), found: \(toSize)"
            return [AvroIncompatibility(kind: .fixedSizeMismatch, path: path + "/size", detail: detail)]
        case (.enumeration(let toSymbols, nil), .enumeration(let fromSymbols, _)):
            let missing = fromSymbols.filter { !toSymbols.contains($0) }
            guard !missing.isEmpty else { return [] }
            let detail = "[" + missing.joined(separator: ", ") + "]"
            return [AvroIncompatibility(kind: .missingEnumSymbols, path: path + "/symbols", detail: detail)]
        case (.record(let toFields), .record(let fromFields)):
            return compareFields(toFields, fromFields, path: path)
        default: return []
        }
    }

    private mutating func compareFields(
        _ toFields: [AvroField], _ fromFields: [AvroField], path: String
    ) -> [AvroIncompatibility] {
        let fromByName = Dictionary(uniqueKeysWithValues: fromFields.map { ($0.name, $0) })
        var found: [AvroIncompatibility] = []
        for (index, field) in toFields.enumerated() {
            let fieldPath = path + "/fields/\(index)"
            let names = CollectionOfOne(field.name) + field.aliases
            if let source = names.lazy.compactMap({ fromByName[$0] }).first {
                found += compare(field.type, source.type, path: fieldPath + "/type")
            } else if field.defaultJSON == nil {
                found.append(
                    AvroIncompatibility(
                        kind: .readerFieldMissingDefaultValue, path: fieldPath, detail: field.name))
            }
        }
        return found
    }

    private func mismatch(reader readerType: AvroType, writer writerType: AvroType, path: String) -> AvroIncompatibility
    {
        let expected = reader.describe(readerType)
        let found = writer.describe(writerType)
        return AvroIncompatibility(
            kind: .typeMismatch, path: path.isEmpty ? "/" : path,
            detail: "reader type: \(expected) not compatible with writer type: \(found)")
    }
}

extension AvroPrimitive {
    /// Returns whether the writer's type can be promoted to this type. See "Schema Resolution" in the specification.
    func accepts(promotionOf writer: AvroPrimitive) -> Bool {
        switch (writer, self) {
        case (.int, .long), (.int, .float), (.int, .double), (.long, .float), (.long, .double), (.float, .double),
            (.string, .bytes), (.bytes, .string):
            true
        default: false
        }
    }
}
