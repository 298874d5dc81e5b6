public import OrchestraCore

/// The arguments of a function or prompt. Names are case-insensitive, and values are JSON.
///
/// ```swift
/// let arguments: KernelArguments = ["input": "A long text…", "limit": 3]
/// ```
public struct KernelArguments: Sendable, Hashable, ExpressibleByDictionaryLiteral {
    private var values: [String: JSONValue] = [:]

    /// Creates arguments that contain at most `input`, the conventional name for a prompt's main text.
    ///
    /// - Parameter input: The value of the `input` argument. By default, the arguments are empty.
    public init(input: String? = nil) {
        if let input { self["input"] = .string(input) }
    }

    /// Creates arguments from a dictionary literal.
    public init(dictionaryLiteral elements: (String, JSONValue)...) {
        for (name, value) in elements { self[name] = value }
    }

    /// Creates arguments from a dictionary.
    ///
    /// - Parameter values: The values by name. If names differ only in case, the name that sorts last wins.
    public init(_ values: [String: JSONValue]) {
        for (name, value) in values.sorted(by: { $0.key < $1.key }) { self[name] = value }
    }

    /// Accesses an argument by its case-insensitive name. Assign `nil` to remove the argument.
    public subscript(name: String) -> JSONValue? {
        get { values[name.lowercased()] }
        set { values[name.lowercased()] = newValue }
    }

    /// The names in lower case, sorted.
    public var names: [String] { values.keys.sorted() }

    /// All arguments as one JSON object with lowercase names.
    public var json: JSONValue { .object(values) }
}
