/// A rule for the value of one field of a request.
package struct FieldConstraint: Sendable {
    package enum Rule: Sendable {
        /// The field may be missing, but it must not be `null`.
        case notNull
        /// A string, an array or an object must not be empty.
        case notEmpty
        /// The maximum number of Unicode scalars in a string.
        case maximumLength(Int)
        /// The maximum number of elements in an array.
        case maximumCount(Int)
        /// The range of a number.
        case range(ClosedRange<Double>)
        /// A regular expression for a string. It appears only in the schema. The request's handler checks the value,
        /// because it can explain the rule in words.
        case pattern(String)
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
        case (.maximumCount(let limit), .array(let elements)) where elements.count > limit:
            return "has more than \(limit) elements"
        case (.range(let range), .number) where !range.contains(value.doubleValue ?? .infinity):
            let bounds = [range.lowerBound, range.upperBound].map { JSONValue.number($0).jsonText }
            return "must be a number from \(bounds[0]) to \(bounds[1])"
        default:
            return nil
        }
    }

    /// Returns the JSON Schema keywords of the rule.
    ///
    /// - Parameter type: The JSON Schema type of the field, such as `string`.
    func keywords(forType type: JSONValue?) -> [JSONValue.Member] {
        switch self {
        case .notNull: []
        case .notEmpty: [(type == "array" ? "minItems" : type == "object" ? "minProperties" : "minLength", 1)]
        case .maximumLength(let limit): [("maxLength", .integer(limit))]
        case .maximumCount(let limit): [("maxItems", .integer(limit))]
        case .range(let range): [("minimum", .number(range.lowerBound)), ("maximum", .number(range.upperBound))]
        case .pattern(let pattern): [("pattern", .string(pattern))]
        }
    }
}
