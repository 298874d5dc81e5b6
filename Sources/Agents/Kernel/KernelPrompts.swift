import OrchestraCore

extension Kernel {
    /// Renders a prompt and sends it to the model.
    func answer(
        _ prompt: PromptFunction, _ given: KernelArguments, plugin: String, function: String,
        options: PromptOptions
    ) async throws(KernelError) -> FunctionResult {
        let name = plugin.isEmpty ? function : "\(plugin).\(function)"
        let (arguments, text): (KernelArguments, String)
        do {
            arguments = try prompt.complete(given, function: name)
            text = try await render(prompt, arguments)
        } catch {
            throw KernelError.wrapping(error, in: "Rendering \(name)")
        }
        let usesInput = prompt.template.variables.contains { $0.lowercased() == "input" }
        return try await chat(
            ChatMarkup.messages(in: text), settings: options.settings ?? prompt.settings(for: serviceID),
            input: usesInput ? arguments["input"]?.text : nil, receive: options.receive)
    }

    func render(_ prompt: PromptFunction, _ arguments: KernelArguments) async throws -> String {
        try await prompt.template.render(arguments, memory: taskMemory, functions: callFromTemplate)
    }

    /// Runs a call such as `{{plugin.function 'a' b=$c}}`. The function receives the prompt's arguments, overridden by
    /// the call's arguments.
    private func callFromTemplate(
        _ call: TemplateCall, _ arguments: KernelArguments
    ) async throws(KernelError) -> String {
        let found = try find(call.plugin, call.function)
        var merged = arguments
        func value(_ value: TemplateCall.Value) -> JSONValue {
            switch value {
            case .literal(let text): .string(text)
            case .variable(let name): arguments[name] ?? ""
            }
        }
        if let positional = call.positional {
            guard let parameter = found.function.parameters.first else {
                throw KernelError(
                    .badArgument,
                    "\(found.plugin.name).\(found.function.name) takes no arguments, but the template passes one.")
            }
            merged[parameter.name] = value(positional)
        }
        for (name, argument) in call.named { merged[name] = value(argument) }
        return try await invoke(found.plugin.name, found.function.name, arguments: merged, callID: "").text
    }
}
