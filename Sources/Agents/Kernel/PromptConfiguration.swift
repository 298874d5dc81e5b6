public import OrchestraCore
public import OrchestraModels

/// The contents of a prompt's `config.json` file, in Semantic Kernel's format.
public struct PromptConfiguration: Sendable, Hashable {
    /// A variable of the template.
    public struct InputVariable: Sendable, Hashable {
        /// The variable's name, without the `$`.
        public var name: String
        /// A description of the variable for people and models.
        public var description: String
        /// The value to use if the argument is missing.
        public var defaultValue: JSONValue?
        /// Whether a call fails if the argument is missing and has no default value.
        ///
        /// A variable is required only if the file declares it. Unlike Semantic Kernel, Orchestra reports a missing
        /// required argument instead of rendering it as empty text.
        public var isRequired: Bool
        /// The JSON schema of the value.
        public var schema: JSONValue
        /// Whether the value is inserted without escaping, so that it can contain `<message>` elements.
        public var allowsMarkup: Bool

        /// Creates a variable. By default, it is an optional string whose value is escaped.
        public init(
            name: String, description: String = "", defaultValue: JSONValue? = nil, isRequired: Bool = false,
            schema: JSONValue = ["type": "string"], allowsMarkup: Bool = false
        ) {
            self.name = name
            self.description = description
            self.defaultValue = defaultValue
            self.isRequired = isRequired
            self.schema = schema
            self.allowsMarkup = allowsMarkup
        }
    }

    /// The function's name, or `nil` to use the folder's name.
    public var name: String?
    /// A description of the function for people and models.
    public var description: String
    /// The template to use if the folder has no `skprompt.txt`.
    public var template: String?
    /// The declared variables of the template.
    public var inputVariables: [InputVariable]
    /// A description of the function's output.
    public var outputDescription: String
    /// The settings by service id. The `default` entry applies to services that have no entry of their own.
    public var executionSettings: [String: ExecutionSettings]
    /// Whether all variables and function outputs are inserted without escaping.
    public var allowsMarkup: Bool

    /// Creates a configuration. Each parameter sets the property of the same name, and all are empty or off by default.
    public init(
        name: String? = nil, description: String = "", template: String? = nil, inputVariables: [InputVariable] = [],
        outputDescription: String = "", executionSettings: [String: ExecutionSettings] = [:],
        allowsMarkup: Bool = false
    ) {
        self.name = name
        self.description = description
        self.template = template
        self.inputVariables = inputVariables
        self.outputDescription = outputDescription
        self.executionSettings = executionSettings
        self.allowsMarkup = allowsMarkup
    }

    /// Parses a `config.json` file.
    ///
    /// - Parameters:
    ///   - text: The file's contents.
    ///   - file: The file's name, for error messages.
    /// - Throws: ``KernelError`` with `badPromptFolder`. The message names the file, the key and the allowed values.
    public init(parsing text: String, file: String) throws(KernelError) {
        let document: JSONValue
        do throws(JSONParseError) {
            document = try JSONValue(parsing: text)
        } catch {
            throw KernelError(
                .badPromptFolder, "\(file): Invalid JSON: \(error)", nextStep: "Correct the JSON.", cause: error)
        }
        self.init()
        let root = try PromptConfigurationReader(document, file: file)
        // Older versions of Semantic Kernel write `schema`, `type` and `is_sensitive`. These keys are ignored.
        try root.allowOnly([
            "name", "description", "template_format", "template", "input_variables", "output_variable",
            "execution_settings", "allow_dangerously_set_content", "schema", "type", "is_sensitive",
        ])
        let format = try root.string("template_format") ?? "semantic-kernel"
        guard format == "semantic-kernel" else {
            throw root.problem("template_format", "Expected \"semantic-kernel\", but found \"\(format)\".")
        }
        name = try root.string("name")
        if let name, !name.isTemplateName {
            throw root.problem("name", "Expected one or more of A-Z a-z 0-9 _, but found \"\(name)\".")
        }
        description = try root.string("description") ?? ""
        template = try root.string("template")
        allowsMarkup = try root.bool("allow_dangerously_set_content") ?? false
        inputVariables = try PromptConfiguration.inputVariables(in: root)
        if let output = try root.object("output_variable") {
            try output.allowOnly(["description", "json_schema"])
            outputDescription = try output.string("description") ?? ""
        }
        for service in try root.object("execution_settings")?.members ?? [] {
            executionSettings[service.key] = try ExecutionSettings(reading: service.value)
        }
    }

    private static func inputVariables(in root: PromptConfigurationReader) throws(KernelError) -> [InputVariable] {
        var variables: [InputVariable] = []
        for element in try root.objects("input_variables") {
            try element.allowOnly([
                "name", "description", "default", "is_required", "json_schema", "allow_dangerously_set_content",
                "is_sensitive",
            ])
            guard let name = try element.string("name"), name.isTemplateName else {
                throw element.problem("name", "Expected one or more of A-Z a-z 0-9 _.")
            }
            guard !variables.contains(where: { $0.name.lowercased() == name.lowercased() }) else {
                throw element.problem("name", "The variable \"\(name)\" is declared twice.")
            }
            variables.append(
                InputVariable(
                    name: name, description: try element.string("description") ?? "",
                    defaultValue: element.value("default"), isRequired: try element.bool("is_required") ?? false,
                    schema: try element.schema("json_schema") ?? ["type": "string"],
                    allowsMarkup: try element.bool("allow_dangerously_set_content") ?? false))
        }
        return variables
    }
}

extension ExecutionSettings {
    /// Reads one entry of `execution_settings`. Unknown keys are sent to the model server unchanged.
    init(reading settings: PromptConfigurationReader) throws(KernelError) {
        self.init()
        model = try settings.string("model_id")
        temperature = try settings.number("temperature", in: 0...2)
        topP = try settings.number("top_p", in: 0...1)
        maxTokens = try settings.integer("max_tokens", in: 1...10_000_000)
        stopSequences = try settings.strings("stop_sequences") ?? []
        seed = try settings.integer("seed", in: .min ... .max).map(Int64.init)
        if let format = settings.value("response_format") {
            guard format.objectValue != nil || ["text", "json_object"].contains(format.stringValue) else {
                throw settings.problem(
                    "response_format", "Expected \"text\", \"json_object\" or an object, but found \(format.kind).")
            }
            responseFormat = format
        }
        if let choice = try settings.object("function_choice_behavior") {
            functionChoice = try FunctionChoice(reading: choice)
        }
        let known: Set<String> = [
            "model_id", "temperature", "top_p", "max_tokens", "stop_sequences", "seed", "response_format",
            "function_choice_behavior", "service_id",
        ]
        for (name, value) in settings.values where !known.contains(name) { other[name] = value }
    }
}

extension FunctionChoice {
    /// Reads `function_choice_behavior`.
    fileprivate init(reading choice: PromptConfigurationReader) throws(KernelError) {
        try choice.allowOnly(["type", "functions", "options", "maximum_rounds", "maximum_calls", "maximum_tokens"])
        let type = try choice.string("type") ?? "auto"
        guard let kind = ToolChoice(rawValue: type) else {
            throw choice.problem("type", "Expected \"auto\", \"required\" or \"none\", but found \"\(type)\".")
        }
        self.init(kind, functions: try choice.strings("functions"))
        if let rounds = try choice.integer("maximum_rounds", in: 1...1000) { maximumRounds = rounds }
        if let calls = try choice.integer("maximum_calls", in: 1...10_000) { maximumCalls = calls }
        maxTokens = try choice.integer("maximum_tokens", in: 1...1_000_000_000)
    }
}
