import OrchestraModels

/// A prompt template together with its variable declarations and model settings.
///
/// ```swift
/// let prompt = try PromptFunction(template: "Translate to French: {{$input}}")
/// kernel.add(try KernelPlugin("Text", functions: [KernelFunction("Translate", prompt: prompt)]))
/// ```
public struct PromptFunction: Sendable {
    /// The prompt's description, variables and model settings.
    public let configuration: PromptConfiguration
    let template: PromptTemplate

    /// Parses a template and creates a prompt function.
    ///
    /// - Parameters:
    ///   - template: The text of a ``PromptTemplate``.
    ///   - configuration: The prompt's configuration. By default, all variables are optional strings.
    /// - Throws: ``KernelError`` with `badTemplate` if the template is invalid.
    public init(
        template: String, configuration: PromptConfiguration = PromptConfiguration()
    ) throws(KernelError) {
        self.configuration = configuration
        let trusted = configuration.inputVariables.filter(\.allowsMarkup).map(\.name)
        self.template = try PromptTemplate(
            template, trust: PromptTemplate.Trust(variables: Set(trusted), everything: configuration.allowsMarkup))
    }

    /// Returns the settings for a service. It falls back to the `default` entry, and then to the only entry if there is
    /// just one.
    func settings(for service: String) -> ExecutionSettings {
        let all = configuration.executionSettings
        return all[service] ?? all["default"] ?? (all.count == 1 ? all.first?.value : nil) ?? ExecutionSettings()
    }

    /// Returns the arguments with default values added.
    ///
    /// - Throws: ``KernelError`` with `badArgument` if a required argument is missing.
    func complete(_ arguments: KernelArguments, function: String) throws(KernelError) -> KernelArguments {
        var arguments = arguments
        for variable in configuration.inputVariables where arguments[variable.name] == nil {
            if let value = variable.defaultValue {
                arguments[variable.name] = value
            } else if variable.isRequired {
                throw KernelError(.badArgument, "The required argument \(variable.name) of \(function) is missing.")
            }
        }
        return arguments
    }
}

extension KernelFunction {
    /// Creates a function that runs a prompt.
    ///
    /// - Parameters:
    ///   - name: The function's name, with one or more characters from `A-Z a-z 0-9 _`.
    ///   - prompt: The prompt. Template variables that its configuration does not declare become optional parameters.
    public init(_ name: String, prompt: PromptFunction) {
        var parameters = prompt.configuration.inputVariables.map { variable in
            ParameterDescription(
                name: variable.name, description: variable.description, schema: variable.schema,
                isRequired: variable.isRequired && variable.defaultValue == nil, defaultValue: variable.defaultValue)
        }
        let described = Set(parameters.map { $0.name.lowercased() })
        for variable in prompt.template.variables where !described.contains(variable.lowercased()) {
            parameters.append(ParameterDescription(name: variable, isRequired: false))
        }
        self.init(
            name: name, description: prompt.configuration.description, parameters: parameters,
            implementation: .prompt(prompt))
    }
}
