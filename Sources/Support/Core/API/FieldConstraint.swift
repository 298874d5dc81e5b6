/// A rule for the value of one field of a request.
package struct FieldConstraint: Sendable {
    package indirect enum Rule: Sendable {
        /// The field may be missing, but it must not be `null`.
        case notNull
        /// A string, an array or an object must not be empty.
        case notEmpty
        /// The maximum number of Unicode scalars in a string.
        case maximumLength(Int)
        /// The maximum size of a string in bytes of UTF-8. A schema can state it only as a limit on the length.
        case maximumSize(Int)
        /// The maximum number of elements in an array.
        case maximumCount(Int)
        /// The range of a number.
        case range(ClosedRange<Double>)
        /// A regular expression for a string. It appears only in the schema. The request's handler checks the value,
        /// because it can explain the rule in words.
        case pattern(String)
        /// A rule for each element of an array.
        case each(Rule)
    }

    let field: String
    let rules: [Rule]

    package init(_ field: some CodingKey, _ rules: Rule...) {
        self.field = field.stringValue
        self.rules = rules
    }
}

extension FieldConstraint.Rule {
    /// Returns how a value breaks the rule, as the end of a sentence about its field, or `nil` if it does not.
    func violation(by value: JSONValue) -> String? {
        switch (self, value) {
        case (.notNull, .null):
            return "must not be null"
        case (.notEmpty, _) where value == "" || value == [] || value == [:]:
            return "is empty"
        case (.maximumLength(let limit), .string(let text)) where text.unicodeScalars.count > limit:
            return "has more than \(limit) characters"
        case (.maximumSize(let limit), .string(let text)) where text.utf8.count > limit:
            return "has more than \(limit) bytes of UTF-8"
        case (.maximumCount(let limit), .array(let elements)) where elements.count > limit:
            return "has more than \(limit) elements"
        case (.range(let range), .number) where !range.contains(value.doubleValue ?? .infinity):
            let bounds = [range.lowerBound, range.upperBound].map { JSONValue.number($0).jsonText }
            return "must be a number from \(bounds[0]) to \(bounds[1])"
        case (.each(let rule), .array(let elements)):
            return elements.lazy.compactMap(rule.violation).first.map { "has an element that \($0)" }
        default:
            return nil
        }
    }

    /// Adds the rule to the schema of a value.
    func describe(in notes: SampleNotes) {
        switch self {
        case .notNull:
            notes.canBeNull = false
        case .notEmpty:
            let type = notes.valueSchema["type"]
            notes.keywords.append((type == "array" ? "minItems" : type == "object" ? "minProperties" : "minLength", 1))
        case .maximumLength(let limit), .maximumSize(let limit):
            notes.keywords.append(("maxLength", .integer(limit)))
        case .maximumCount(let limit):
            notes.keywords.append(("maxItems", .integer(limit)))
        case .range(let range):
            notes.keywords += [("minimum", .number(range.lowerBound)), ("maximum", .number(range.upperBound))]
        case .pattern(let pattern):
            notes.keywords.append(("pattern", .string(pattern)))
        case .each(let rule):
            rule.describe(in: notes.element())
        }
    }
}

/// A rule that involves two fields of a request.
package enum FieldRelation: Sendable {
    /// At least one of the fields must have a value that is not empty.
    case atLeastOne(of: any CodingKey, any CodingKey, nextStep: String)
    /// At most one of the fields may have a value.
    case atMostOne(of: any CodingKey, any CodingKey)

    private static let emptyValues: [JSONValue] = [.null, "", []]

    /// Returns the error if an object breaks the rule. Its path is relative to the object.
    func violation(by object: JSONValue) -> FieldError? {
        func value(_ field: any CodingKey) -> JSONValue { object[field.stringValue] ?? .null }
        switch self {
        case .atLeastOne(let first, let second, let nextStep):
            guard [value(first), value(second)].allSatisfy(FieldRelation.emptyValues.contains) else { return nil }
            let reason = value(first) == .null ? "is missing" : "is empty"
            return FieldError(path: first.stringValue, reason: reason, nextStep: nextStep)
        case .atMostOne(let first, let second):
            guard value(first) != .null, value(second) != .null else { return nil }
            return FieldError(
                path: first.stringValue, reason: "cannot be combined with \"\(second.stringValue)\"",
                nextStep: "Send only one of them.")
        }
    }

    /// The JSON Schema of the objects that break the rule.
    var violationSchema: JSONValue {
        switch self {
        case .atLeastOne(let first, let second, _):
            let empty: JSONValue = ["enum": .array(FieldRelation.emptyValues)]
            return ["properties": .object([(first.stringValue, empty), (second.stringValue, empty)])]
        case .atMostOne(let first, let second):
            let present: JSONValue = ["not": ["type": "null"]]
            return [
                "required": [.string(first.stringValue), .string(second.stringValue)],
                "properties": .object([(first.stringValue, present), (second.stringValue, present)]),
            ]
        }
    }
}
