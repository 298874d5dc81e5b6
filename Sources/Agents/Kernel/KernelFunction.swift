public import OrchestraCore
public import OrchestraModels

/// A function that the kernel can call by name. It is either Swift code (a native function) or a prompt.
///
/// ```swift
/// let shout = KernelFunction("Shout", "Converts text to uppercase.", parameter: FunctionParameter("input")) {
///     $0.uppercased()
/// }
/// kernel.add(try KernelPlugin("Text", functions: [shout]))
/// ```
public struct KernelFunction: Sendable {
    /// A description of a parameter for people and models.
    public struct ParameterDescription: Sendable, Hashable {
        /// The parameter's name.
        public var name: String
        /// An explanation of the parameter.
        public var description: String
        /// A JSON schema of the value.
        public var schema: JSONValue
        /// Whether a call must provide the argument.
        public var isRequired: Bool
        /// The value to use if the argument is missing.
        public var defaultValue: JSONValue?

        /// Creates a description. By default, the parameter is a required string without a default value.
        public init(
            name: String, description: String = "", schema: JSONValue = ["type": "string"], isRequired: Bool = true,
            defaultValue: JSONValue? = nil
        ) {
            self.name = name
            self.description = description
            self.schema = schema
            self.isRequired = isRequired
            self.defaultValue = defaultValue
        }
    }

    enum Implementation: Sendable {
        case native(@Sendable (FunctionContext) async throws -> JSONValue)
        case prompt(PromptFunction)
    }

    /// The function's name, which consists of `A-Z a-z 0-9 _`.
    public let name: String
    /// A description of the function for people and models.
    public let description: String
    /// The function's parameters, in order.
    public let parameters: [ParameterDescription]
    let implementation: Implementation

    init(
        name: String, description: String, parameters: [ParameterDescription], implementation: Implementation
    ) {
        self.name = name
        self.description = description
        self.parameters = parameters
        self.implementation = implementation
    }

    /// The JSON schema of the arguments object.
    public var argumentsSchema: JSONValue {
        var properties: [String: JSONValue] = [:]
        for parameter in parameters {
            var schema = parameter.schema.objectValue ?? [:]
            if !parameter.description.isEmpty { schema["description"] = .string(parameter.description) }
            if let value = parameter.defaultValue, value != .null { schema["default"] = value }
            properties[parameter.name] = .object(schema)
        }
        let required = parameters.filter(\.isRequired).map { JSONValue.string($0.name) }
        return ["type": "object", "properties": .object(properties), "required": .array(required)]
    }
}

/// The information that a native function receives about its call.
public struct FunctionContext: Sendable {
    /// The kernel for calling other functions. Its deadline is the task's deadline.
    public let kernel: Kernel
    /// The name of the function's plugin.
    public let plugin: String
    /// The function's name.
    public let function: String
    /// The call's arguments.
    public let arguments: KernelArguments
}

/// The result of a kernel function or a prompt.
public struct FunctionResult: Sendable, Hashable {
    /// The returned value. For a prompt, it is the text of the model's answer.
    public var value: JSONValue
    /// The model that generated the value, or `nil` for a native function.
    public var model: String?
    /// The total token usage of all model requests, if it is known.
    public var usage: TokenUsage?
    /// The reason why the model stopped, or `nil` for a native function. `length` means that the text is truncated.
    public var finishReason: ChatResponse.FinishReason?
    /// The whole conversation, including tool calls and the answer. It is empty for a native function.
    public var messages: [ChatMessage]

    /// The value as text, in the form in which templates and models receive it.
    public var text: String { value.text }

    /// Creates a result. Only results from a model need the parameters other than `value`.
    public init(
        _ value: JSONValue, model: String? = nil, usage: TokenUsage? = nil,
        finishReason: ChatResponse.FinishReason? = nil, messages: [ChatMessage] = []
    ) {
        self.value = value
        self.model = model
        self.usage = usage
        self.finishReason = finishReason
        self.messages = messages
    }
}

/// A named group of kernel functions.
public struct KernelPlugin: Sendable {
    /// The plugin's name, which consists of `A-Z a-z 0-9 _`.
    public let name: String
    /// A description of the plugin's purpose.
    public let description: String
    /// The plugin's functions.
    public private(set) var functions: [KernelFunction]

    /// Creates a plugin.
    ///
    /// - Parameters:
    ///   - name: The plugin's name, with one or more characters from `A-Z a-z 0-9 _`.
    ///   - description: A description of the plugin's purpose. The default is empty.
    ///   - functions: The functions. If several have the same case-insensitive name, the last one is used.
    /// - Throws: ``KernelError`` with `badName` if the name of the plugin or of a function is invalid.
    public init(_ name: String, description: String = "", functions: [KernelFunction]) throws(KernelError) {
        self.name = name
        self.description = description
        self.functions = []
        try KernelPlugin.check(name, kind: "plugin")
        for function in functions {
            try KernelPlugin.check(function.name, kind: "function")
            replace(with: function)
        }
    }

    /// Returns the function with the given case-insensitive name, or `nil` if there is none.
    public func function(named name: String) -> KernelFunction? {
        functions.first { $0.name.lowercased() == name.lowercased() }
    }

    /// Adds a function, or replaces the one of the same name.
    mutating func replace(with function: KernelFunction) {
        functions.removeAll { $0.name.lowercased() == function.name.lowercased() }
        functions.append(function)
    }

    private static func check(_ name: String, kind: String) throws(KernelError) {
        guard name.isTemplateName else {
            throw KernelError(
                .badName, "\"\(name)\" is not a valid \(kind) name.", nextStep: "Use one or more of A-Z a-z 0-9 _.")
        }
    }
}
