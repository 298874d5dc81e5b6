import OrchestraCore

/// A typed parameter of a native function.
public struct FunctionParameter<Value: FunctionValue>: Sendable {
    /// The parameter's name. It is case-insensitive in calls.
    public let name: String
    /// A description of the parameter for people and models.
    public let description: String
    /// The value to use if the argument is missing or `null`.
    public let defaultValue: Value?

    /// Creates a parameter of the given type.
    ///
    /// - Parameters:
    ///   - name: The parameter's name, with one or more characters from `A-Z a-z 0-9 _`.
    ///   - description: A description for people and models. The default is empty.
    ///   - type: The parameter's type. An `Optional` type makes the argument optional.
    ///   - defaultValue: The value to use if the argument is missing. Without one, a non-optional argument is required.
    public init(
        _ name: String, _ description: String = "", as type: Value.Type, default defaultValue: Value? = nil
    ) {
        self.name = name
        self.description = description
        self.defaultValue = defaultValue
    }

    func described() -> KernelFunction.ParameterDescription {
        KernelFunction.ParameterDescription(
            name: name, description: description, schema: Value.jsonSchema,
            isRequired: defaultValue == nil && (try? Value(functionValue: .null)) == nil,
            defaultValue: try? defaultValue?.functionValue())
    }

    func value(in context: FunctionContext) throws(KernelError) -> Value {
        let argument = context.arguments[name]
        if argument == nil || argument == .null, let defaultValue { return defaultValue }
        do {
            return try Value(functionValue: argument ?? .null)
        } catch {
            let function = "\(context.plugin).\(context.function)"
            guard argument != nil else {
                throw KernelError(.badArgument, "The required argument \(name) of \(function) is missing.")
            }
            throw KernelError(.badArgument, "The argument \(name) of \(function) is invalid: \(error)", cause: error)
        }
    }
}

extension FunctionParameter where Value == String {
    /// Creates a string parameter.
    ///
    /// - Parameters:
    ///   - name: The parameter's name, with one or more characters from `A-Z a-z 0-9 _`.
    ///   - description: A description for people and models. The default is empty.
    ///   - defaultValue: The value to use if the argument is missing. Without one, the argument is required.
    public init(_ name: String, _ description: String = "", default defaultValue: String? = nil) {
        self.init(name, description, as: String.self, default: defaultValue)
    }
}

extension KernelFunction {
    /// Creates a native function that reads its arguments from a context.
    ///
    /// Use this initializer for a function that has no parameters, has more than four, or calls other functions through
    /// `context.kernel`.
    ///
    /// - Parameters:
    ///   - name: The function's name, with one or more characters from `A-Z a-z 0-9 _`.
    ///   - description: A description for people and models.
    ///   - parameters: The descriptions of the parameters. The default is none.
    ///   - contextualBody: The implementation. Its errors are reported as a retriable `functionFailed`. Throw a
    ///     ``KernelError`` to choose another code or to prevent retries.
    public init<Output: FunctionValue>(
        _ name: String, _ description: String, parameters: [ParameterDescription] = [],
        contextualBody: @escaping @Sendable (FunctionContext) async throws -> Output
    ) {
        self.init(
            name: name, description: description, parameters: parameters,
            implementation: .native { context in try await contextualBody(context).functionValue() })
    }

    /// Creates a native function with one typed parameter.
    ///
    /// ```swift
    /// let shout = KernelFunction("Shout", "Converts text to uppercase.", parameter: FunctionParameter("input")) {
    ///     $0.uppercased()
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - name: The function's name, with one or more characters from `A-Z a-z 0-9 _`.
    ///   - description: A description for people and models.
    ///   - parameter: The function's parameter.
    ///   - body: The implementation. Its errors are reported as a retriable `functionFailed`. Throw a ``KernelError``
    ///     to choose another code or to prevent retries.
    public init<A: FunctionValue, Output: FunctionValue>(
        _ name: String, _ description: String, parameter: FunctionParameter<A>,
        body: @escaping @Sendable (A) async throws -> Output
    ) {
        self.init(name, description, parameters: [parameter.described()]) { context in
            try await body(parameter.value(in: context))
        }
    }

    /// Creates a native function with two typed parameters. The body receives the arguments in the same order.
    public init<A: FunctionValue, B: FunctionValue, Output: FunctionValue>(
        _ name: String, _ description: String, first parameterA: FunctionParameter<A>,
        second parameterB: FunctionParameter<B>,
        body: @escaping @Sendable (A, B) async throws -> Output
    ) {
        let parameters = [parameterA.described(), parameterB.described()]
        self.init(name, description, parameters: parameters) { context in
            try await body(parameterA.value(in: context), parameterB.value(in: context))
        }
    }

    /// Creates a native function with three typed parameters. The body receives the arguments in the same order.
    public init<A: FunctionValue, B: FunctionValue, C: FunctionValue, Output: FunctionValue>(
        _ name: String, _ description: String,
        first parameterA: FunctionParameter<A>, second parameterB: FunctionParameter<B>,
        third parameterC: FunctionParameter<C>,
        body: @escaping @Sendable (A, B, C) async throws -> Output
    ) {
        let parameters = [parameterA.described(), parameterB.described(), parameterC.described()]
        self.init(name, description, parameters: parameters) { context in
            try await body(
                parameterA.value(in: context), parameterB.value(in: context),
                parameterC.value(in: context))
        }
    }

    /// Creates a native function with four typed parameters. The body receives the arguments in the same order.
    public init<A: FunctionValue, B: FunctionValue, C: FunctionValue, D: FunctionValue, Output: FunctionValue>(
        _ name: String, _ description: String,
        first parameterA: FunctionParameter<A>, second parameterB: FunctionParameter<B>,
        third parameterC: FunctionParameter<C>, fourth parameterD: FunctionParameter<D>,
        body: @escaping @Sendable (A, B, C, D) async throws -> Output
    ) {
        let parameters = [
            parameterA.described(), parameterB.described(),
            parameterC.described(), parameterD.described(),
        ]
        self.init(name, description, parameters: parameters) { context in
            try await body(
                parameterA.value(in: context), parameterB.value(in: context),
                parameterC.value(in: context), parameterD.value(in: context))
        }
    }
}
