import OrchestraCore

/// The description and the constraints of one argument of a ``Tool``.
///
/// ```swift
/// struct Refund: Tool {
///     static let description = "Refunds an order."
///     static let parameters = [
///         ToolParameter("order", "The order number.", pattern: "^[0-9]+$"),
///         ToolParameter("cents", "The amount to refund, in cents.", range: 1...100_000),
///     ]
///     var order: String
///     var cents: Int
///     // …
/// }
/// ```
///
/// The model sees the description and the constraints in the tool's schema. The worker also checks the constraints
/// before the tool runs, and returns a violation to the model.
public struct ToolParameter: Sendable {
    private let name: String
    private let description: String
    private let range: ClosedRange<Double>?
    private let length: ClosedRange<Int>?
    private let pattern: String?
    private let choices: [String]?

    /// Describes an argument.
    ///
    /// - Parameters:
    ///   - name: The name of a stored property. Use a path such as `address.zip` for a nested property. A name that
    ///     the tool does not have stops the program.
    ///   - description: An explanation for the model.
    ///   - range: The allowed values of a number. The default is any value.
    ///   - length: The allowed number of characters of a string, or of elements of an array. The default is any number.
    ///   - pattern: A regular expression that must match somewhere in a string. Anchor it with `^` and `$` to match the
    ///     whole string. Without `^`, a long string can take quadratic time. An invalid pattern stops the program. The
    ///     default is none.
    ///   - choices: The allowed values of a string. The default is any value.
    public init(
        _ name: String, _ description: String, range: ClosedRange<Double>? = nil, length: ClosedRange<Int>? = nil,
        pattern: String? = nil, choices: [String]? = nil
    ) {
        if let pattern {
            precondition((try? Regex(pattern)) != nil, "The pattern of \"\(name)\" is invalid: \(pattern)")
        }
        self.name = name
        self.description = description
        self.range = range
        self.length = length
        self.pattern = pattern
        self.choices = choices
    }

    private var path: ArraySlice<String> { name.split(separator: ".").map(String.init)[...] }

    /// Returns a tool's schema with this description and these constraints.
    func added(to schema: JSONValue, of tool: String) -> JSONValue {
        func add(to original: JSONValue, at path: ArraySlice<String>) -> JSONValue {
            var schema = original
            guard let member = path.first else { return annotated(schema) }
            if let items = schema["items"] {
                schema.set("items", add(to: items, at: path))
            } else if var properties = schema["properties"], let property = properties[member] {
                properties.set(member, add(to: property, at: path.dropFirst()))
                schema.set("properties", properties)
            } else {
                preconditionFailure("The tool \(tool) describes the parameter \"\(name)\", but has no such property.")
            }
            return schema
        }
        return add(to: schema, at: path)
    }

    private func annotated(_ original: JSONValue) -> JSONValue {
        var schema = original
        schema.set("description", .string(description))
        if var items = schema["items"] {
            schema.set("minItems", length.map { .integer($0.lowerBound) })
            schema.set("maxItems", length.map { .integer($0.upperBound) })
            constrain(&items)
            schema.set("items", items)
        } else {
            schema.set("minLength", length.map { .integer($0.lowerBound) })
            schema.set("maxLength", length.map { .integer($0.upperBound) })
            constrain(&schema)
        }
        return schema
    }

    /// Adds the constraints that apply to a single value or to each element of an array.
    private func constrain(_ schema: inout JSONValue) {
        if let range, range.lowerBound.isFinite { schema.set("minimum", .number(range.lowerBound)) }
        if let range, range.upperBound.isFinite { schema.set("maximum", .number(range.upperBound)) }
        if let pattern { schema.set("pattern", .string(pattern)) }
        guard let choices else { return }
        let isOptional = schema["type"]?.arrayValue?.contains("null") == true
        schema.set("enum", .array(choices.map(JSONValue.string) + (isOptional ? [.null] : [])))
    }

    /// Checks the arguments of a call.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument`, which tells the model what is allowed.
    func check(_ arguments: JSONValue) throws(OrchestraError) {
        let values = path.reduce([arguments]) { values, member in
            values.flatMap { $0.arrayValue ?? [$0] }.compactMap { $0[member] }
        }
        for value in values {
            if let length, let count = value.arrayValue?.count ?? value.stringValue?.unicodeScalars.count,
                !length.contains(count)
            {
                throw violation("have a length from \(length.lowerBound) to \(length.upperBound)")
            }
            for element in value.arrayValue ?? [value] where element != .null { try check(element: element) }
        }
    }

    private func check(element: JSONValue) throws(OrchestraError) {
        if let range, element.doubleValue.map(range.contains) != true {
            let bounds = [range.lowerBound, range.upperBound].map { $0.isFinite ? JSONValue.number($0).text : "\($0)" }
            throw violation("be a number from \(bounds[0]) to \(bounds[1])")
        }
        if let choices, !choices.contains(element.text) {
            throw violation("be one of: \(choices.joined(separator: ", "))")
        }
        if let pattern, (try? Regex(pattern).firstMatch(in: element.text)) == nil {
            throw violation("match the pattern \(pattern)")
        }
    }

    private func violation(_ rule: String) -> OrchestraError {
        OrchestraError(.invalidArgument, "The argument \"\(name)\" must \(rule).")
    }
}
