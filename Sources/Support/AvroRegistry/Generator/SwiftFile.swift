import OrchestraAvro

/// Generates the Swift source code for one schema file.
struct SwiftFile {
    let schema: AvroSchema
    /// The path of the schema file, which appears in the header comment.
    let path: String
    /// The module that the generated file imports. See ``SchemaGenerator/generate(_:importing:)``.
    let module: String

    /// Orchestra's storage records are in this namespace. They get `package` access, so that they are not public API.
    private static let internalNamespace = "orchestra.internal."

    func text(_ types: inout TypeRegistry) throws(AvroError) -> String {
        guard case .named(let rootIndex) = schema.root, case .record = schema.definitions[rootIndex].shape else {
            throw AvroError(
                .invalidSchema, "The top-level type must be a record, not \(schema.describe(schema.root)).")
        }
        try rejectRecursion()
        var bodies: [String] = []
        for (index, definition) in schema.definitions.enumerated() {
            guard let body = try typeText(definition, isRoot: index == rootIndex) else { continue }
            let name = try SwiftNames.typeName(definition)
            // The root type's code includes the schema text, so the roots of two different schemas never compare equal.
            if try types.register(name, definition.name, text: body, path: path) { bodies.append(body) }
        }
        let needsCore =
            module == "OrchestraAvro" && bodies.contains { $0.contains("Timestamp") || $0.contains(/: \[*Bytes\b/) }
        let imports = needsCore ? [module, "OrchestraCore"] : [module]
        let isInternal = "\(schema.definitions[rootIndex].name)".hasPrefix(SwiftFile.internalNamespace)
        let head =
            SchemaGenerator.header + "\(path). Do not edit.\n// swift-format-ignore-file\n\n"
            + imports.map { "public import \($0)\n" }.joined()
        let text = head + bodies.map { "\n" + $0 }.joined()
        return isInternal ? text.replacing(#/(?m)^( *)public /#) { "\($0.1)package " } : text
    }

    private func typeText(_ definition: AvroDefinition, isRoot: Bool) throws(AvroError) -> String? {
        switch definition.shape {
        case .fixed: nil
        case .enumeration(let symbols, _): try SwiftEnumeration(definition: definition, symbols: symbols).text()
        case .record(let fields):
            try SwiftStruct(schema: schema, definition: definition, fields: fields, isRoot: isRoot).text()
        }
    }

    /// Throws if a record contains itself. A Swift struct cannot contain itself, even as an optional.
    private func rejectRecursion() throws(AvroError) {
        for start in schema.definitions.indices {
            var reached: Set<Int> = []
            var open = [start]
            while let index = open.popLast() {
                for field in schema.definitions[index].fields {
                    for inner in SwiftFile.directTypes(of: field.type) where reached.insert(inner).inserted {
                        open.append(inner)
                    }
                }
            }
            if reached.contains(start) {
                let name = schema.definitions[start].name
                throw AvroError(
                    .invalidSchema,
                    "The record \(name) contains itself. A Swift struct can only do so through an array or a map.")
            }
        }
    }

    private static func directTypes(of type: AvroType) -> [Int] {
        switch type {
        case .named(let index): [index]
        case .union(let branches): branches.flatMap(directTypes)
        case .primitive, .array, .map: []
        }
    }
}

/// Converts Avro names and documentation to valid Swift identifiers and comments.
enum SwiftNames {
    private static let keywords: Set<String> = [
        "Any", "Protocol", "Self", "Type", "as", "associatedtype", "break", "case", "catch", "class", "continue",
        "default", "defer", "deinit", "do", "else", "enum", "extension", "fallthrough", "false", "fileprivate", "for",
        "func", "guard", "if", "import", "in", "init", "inout", "internal", "is", "let", "nil", "operator",
        "precedencegroup", "private", "protocol", "public", "repeat", "rethrows", "return", "self", "static", "struct",
        "subscript", "super", "switch", "throw", "throws", "true", "try", "typealias", "var", "where", "while",
    ]

    /// The type names that generated code refers to, which a generated type must not shadow.
    private static let reservedTypeNames: Set<String> = [
        "Array", "AvroError", "AvroReader", "AvroRecord", "AvroSerializable", "AvroValue", "AvroWriter", "Bool",
        "Bytes",
        "CaseIterable", "Codable", "Dictionary", "Double", "Float", "Int", "Int32", "Int64", "Optional", "String",
        "Timestamp", "UInt8",
    ]

    static func identifier(_ name: String) -> String { keywords.contains(name) ? "`\(name)`" : name }

    /// Returns the expression for a property inside a generated method. Adds `self.` if the name is a keyword or
    /// matches a parameter of the method.
    static func property(_ name: String) -> String {
        ["reader", "writer", "value"].contains(name) || keywords.contains(name) ? "self.\(identifier(name))" : name
    }

    static func typeName(_ definition: AvroDefinition) throws(AvroError) -> String {
        let name = definition.name.short
        guard !reservedTypeNames.contains(name), !["Any", "Protocol", "Self", "Type"].contains(name) else {
            throw AvroError(.invalidSchema, "The type \(definition.name) would shadow Swift's \(name). Rename it.")
        }
        return identifier(name)
    }

    /// Formats documentation as `///` lines of at most 120 characters.
    static func comment(_ text: String?, indent: String) -> String {
        guard let text, !text.isEmpty else { return "" }
        var lines: [String] = []
        for paragraph in text.split(separator: "\n", omittingEmptySubsequences: false) {
            var line = ""
            for word in paragraph.split(whereSeparator: { $0 == " " || $0 == "\t" || $0 == "\r" || $0 == "\r\n" }) {
                if !line.isEmpty, indent.count + 4 + line.count + 1 + word.count > 120 {
                    lines.append(line)
                    line = ""
                }
                line += line.isEmpty ? String(word) : " " + word
            }
            lines.append(line)
        }
        return lines.map { $0.isEmpty ? indent + "///\n" : indent + "/// " + $0 + "\n" }.joined()
    }
}
