import OrchestraCore

/// A JSON schema in the form that a provider accepts.
///
/// The rules of strict mode come from the structured output guides of OpenAI and Anthropic. The root is an object,
/// every value has a type, and every object lists its properties and allows no others. OpenAI also requires all
/// properties, so an optional one must allow `null`.
struct ProviderSchema {
    /// The keywords that the strict modes do not support.
    private static let unsupportedByOpenAI: Set<String> = [
        "default", "uniqueItems", "minLength", "maxLength", "contentEncoding",
    ]
    private static let unsupportedByAnthropic: Set<String> = [
        "uniqueItems", "minLength", "maxLength", "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum",
        "multipleOf", "minItems", "maxItems", "contentEncoding",
    ]
    /// The string formats that strict mode supports.
    private static let strictFormats: [JSONValue] = [
        "date-time", "time", "date", "duration", "email", "hostname", "ipv4", "ipv6", "uuid",
    ]

    let json: JSONValue
    /// Whether the request may enable strict mode for this schema.
    let isStrict: Bool

    init(_ schema: JSONValue, allowsStrictMode: Bool, for profile: ProviderProfile) {
        isStrict =
            allowsStrictMode && profile.usesStrictSchemas && schema["type"] == "object"
            && ProviderSchema.fitsStrictMode(schema, depth: 0)
        let unsupported =
            profile.api == .messages ? ProviderSchema.unsupportedByAnthropic : ProviderSchema.unsupportedByOpenAI
        let strict = isStrict ? unsupported : []
        json = ProviderSchema.rewrite(schema, removing: profile.unsupportedSchemaKeywords.union(strict), isStrict)
    }

    private static func fitsStrictMode(_ schema: JSONValue, depth: Int) -> Bool {
        guard depth < 10, ["allOf", "oneOf", "not", "$ref"].allSatisfy({ schema[$0] == nil }) else { return false }
        if let choices = schema["anyOf"]?.arrayValue {
            return choices.allSatisfy { fitsStrictMode($0, depth: depth + 1) }
        }
        guard schema["type"] != nil else { return false }
        if schema.allows("array") { return fitsStrictMode(schema["items"] ?? [:], depth: depth + 1) }
        guard schema.allows("object") else { return true }
        guard schema["additionalProperties"] == false, case .object(let properties)? = schema["properties"] else {
            return false
        }
        let required = schema["required"]?.arrayValue ?? []
        return properties.allSatisfy { name, property in
            (required.contains(.string(name)) || property.allows("null")) && fitsStrictMode(property, depth: depth + 1)
        }
    }

    private static func rewrite(_ schema: JSONValue, removing keywords: Set<String>, _ isStrict: Bool) -> JSONValue {
        guard case .object(let members) = schema else { return schema }
        var result: JSONValue = [:]
        var constraints: [String] = []
        for (keyword, value) in members {
            switch (keyword, value) {
            case _
            where keywords.contains(keyword) || isStrict && keyword == "format" && !strictFormats.contains(value):
                let isConstraint = !keyword.hasPrefix("$") && value.objectValue == nil && value != false
                if isConstraint { constraints.append("\(keyword): \(value.text)") }
            case ("properties", .object(let schemas)), ("$defs", .object(let schemas)):
                result.set(keyword, .object(schemas.map { ($0.name, rewrite($0.value, removing: keywords, isStrict)) }))
            case ("anyOf", .array(let schemas)), ("oneOf", .array(let schemas)), ("allOf", .array(let schemas)):
                result.set(keyword, .array(schemas.map { rewrite($0, removing: keywords, isStrict) }))
            case ("items", _), ("additionalProperties", _):
                result.set(keyword, rewrite(value, removing: keywords, isStrict))
            default: result.set(keyword, value)
            }
        }
        // OpenAI rejects the whole request if one array has no `items`.
        if schema.allows("array"), schema["type"] != nil, schema["items"] == nil { result.set("items", [:]) }
        if isStrict, case .object(let properties)? = schema["properties"] {
            result.set("required", .array(properties.map { .string($0.name) }))
        }
        if !constraints.isEmpty {
            let description = [schema["description"]?.stringValue, "(\(constraints.joined(separator: ", ")))"]
            result.set("description", .string(description.compactMap(\.self).joined(separator: " ")))
        }
        return result
    }
}

extension JSONValue {
    /// Returns whether this schema names a type among those that it allows.
    fileprivate func allows(_ type: JSONValue) -> Bool {
        self["type"] == type || self["type"]?.arrayValue?.contains(type) == true
            || self["anyOf"]?.arrayValue?.contains { $0["type"] == type } == true
    }
}
