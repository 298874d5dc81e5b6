package import OrchestraCore

/// A durable `async` function that survives crashes, restarts and deployments.
///
/// The type's properties are the workflow's input. The function performs all side effects through its
/// ``WorkflowContext``. Each such *step* is written to a journal in the same Kafka transaction as its effects. After a
/// crash, a deployment or a long wait, Orchestra *replays* the function: it runs the function from the beginning,
/// returns the journaled result for each completed step, and continues where the function stopped.
///
/// ```swift
/// struct Article: Workflow {
///     var topic: String
///
///     func run(_ context: WorkflowContext) async throws -> String {
///         async let facts = context.runAgent(named: "researcher", topic, step: "facts")
///         async let risks = context.runAgent(named: "lawyer", topic, step: "risks")
///         return try await context.runAgent(named: "writer", "\(facts)\n\(risks)", step: "draft")
///     }
/// }
/// ```
///
/// The function must be deterministic between steps. It must not use clocks, random numbers, files or global state, and
/// it must await only steps. Use ``WorkflowContext/now``, ``WorkflowContext/random`` and
/// ``WorkflowContext/sleep(for:step:)`` instead. A nondeterministic workflow is *suspended* with an error that names
/// the step, and the mismatched step is not performed.
public protocol Workflow: Codable, Sendable, _WorkflowDeclarations {
    /// The type of the workflow's result.
    associatedtype Output: Codable & Sendable

    /// The stable name under which the workflow is started. The default is the name of the Swift type.
    static var name: String { get }

    /// The version of the function. The default is 1.
    ///
    /// Increase it when a change would replay an existing journal differently. A run keeps the version that it started
    /// with, and new runs use the highest version. To change the steps of a long-running workflow, add a new type with
    /// the same ``name`` and the next version, and keep the old type in the application's list.
    static var version: Int { get }

    /// Whether callers can start the workflow through a gateway. The default is `true`.
    ///
    /// Set it to `false` for a workflow that only other workflows may start, such as one that runs after an approval.
    static var isPublic: Bool { get }

    /// The time for which a finished run is kept. The default is `nil`, which selects `silo.workflow.retention`.
    ///
    /// A run uses the value that is deployed when it finishes.
    static var retention: Duration? { get }

    /// The priority, fairness key and flow control of this run. The default inherits the first two and has no limits.
    ///
    /// Compute the value only from the workflow's properties. Changing it needs no new ``version``.
    var scheduling: Scheduling { get }

    /// Runs the workflow's logic.
    ///
    /// - Parameter context: The context through which the function performs steps.
    /// - Returns: The workflow's output.
    /// - Throws: Any error. It fails the workflow, and its description becomes the workflow's error message.
    func run(_ context: WorkflowContext) async throws -> Output
}

extension Workflow {
    /// The name of the Swift type.
    public static var name: String { "\(Self.self)" }
    /// The default version, 1.
    public static var version: Int { 1 }
    /// By default, callers can start a workflow through a gateway.
    public static var isPublic: Bool { true }
    /// By default, the cluster's configuration determines how long a finished run is kept.
    public static var retention: Duration? { nil }
    /// By default, a workflow inherits its priority and fairness key, and has no flow control.
    public var scheduling: Scheduling { Scheduling() }
}

/// A built-in workflow that can delete data. It must then continue when its tenant is over the storage quota.
package protocol CleanupWorkflow: Workflow {
    /// Whether this run only deletes data.
    var freesStorage: Bool { get }
}

/// A built-in workflow that is not public, but that a tenant's administrators start through its own methods.
package protocol AdministrativeWorkflow: Workflow {}

/// A built-in workflow that users cannot signal while it is a child, because its parent may have had its instructions
/// approved.
package protocol SealedWorkflow: Workflow {}

/// A built-in workflow that copies data from other workflows, and is deleted when one of them is deleted.
package protocol DerivedWorkflow: Workflow {
    /// The ids of the workflows whose data the input has. The runtime registers the workflow with them when it starts.
    /// For data that it reads later, the function calls ``WorkflowContext/depend(on:step:)``.
    var sources: [String] { get }
}

/// A ``Workflow`` with its Swift type erased.
package struct WorkflowFunction: Sendable {
    package let name: String
    package let version: Int
    package let isPublic: Bool
    let retention: Duration?
    /// Whether the type is a ``CleanupWorkflow``.
    let mayFreeStorage: Bool
    /// Whether the type is a ``DerivedWorkflow``.
    let isDerived: Bool
    /// Whether the type is a ``DelegatingWorkflow``.
    let isDelegating: Bool
    /// Whether the type is an ``AdministrativeWorkflow``.
    let isAdministrative: Bool
    /// Whether the type is a ``SealedWorkflow``.
    let isSealed: Bool
    /// The JSON Schema of the input.
    package let schema: JSONValue
    /// The property that receives a plain string input, if there is one.
    package let soleString: String?
    /// Whether the type has properties that callers must not set.
    private let hasInternalProperties: Bool
    /// Decodes the input.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if a property is missing or invalid.
    package let decode: @Sendable (Payload) throws(OrchestraError) -> any Workflow

    /// A workflow's function. It returns a `String` output as plain text and any other output as JSON.
    typealias Body = @Sendable (WorkflowContext) async throws -> Payload

    package init<W: Workflow>(_: W.Type) {
        name = W.name
        version = W.version
        isPublic = W.isPublic
        retention = W.retention
        mayFreeStorage = W.self is any CleanupWorkflow.Type
        isDerived = W.self is any DerivedWorkflow.Type
        isDelegating = W.self is any DelegatingWorkflow.Type
        isAdministrative = W.self is any AdministrativeWorkflow.Type
        isSealed = W.self is any SealedWorkflow.Type
        let internalProperties = (W.self as? any InternalProperties.Type)?.internalProperties ?? []
        hasInternalProperties = !internalProperties.isEmpty
        schema = JSONSchema.schema(of: W.self).removing(internalProperties)
        let sole = JSONSchema.soleString(of: W.self)
        soleString = sole
        decode = { input throws(OrchestraError) in try input.properties(of: W.self, sole: sole) }
    }

    /// Returns whether a run with this input only deletes data. An input that cannot be decoded does not count.
    func freesStorage(_ input: Payload) -> Bool {
        mayFreeStorage && (try? decode(input) as? any CleanupWorkflow)?.freesStorage == true
    }

    /// Returns the ``DerivedWorkflow/sources`` of an input. The function reports an input that cannot be decoded.
    func sources(of input: Payload) -> [String] {
        isDerived ? (try? decode(input) as? any DerivedWorkflow)?.sources ?? [] : []
    }

    /// Returns the function with its input.
    ///
    /// - Throws: The errors of ``decode``.
    func begin(_ input: Payload) throws(OrchestraError) -> Body {
        @Sendable func output(of workflow: some Workflow, _ context: WorkflowContext) async throws -> Payload {
            try await context.apply(workflow.scheduling)
            return try context.offload(Payload(await workflow.run(context)))
        }
        guard BlobReference(input.text) != nil else {
            let workflow = try decode(input)
            return { try await output(of: workflow, $0) }
        }
        // A turn must not wait for the blob store, so the function itself loads a large input.
        return { context in
            let (resolved, workflow): (Payload, any Workflow)
            resolved = try context.resolve(input)
            do throws(OrchestraError) {
                workflow = try decode(resolved)
            } catch {
                throw context.run.suspend(for: error)
            }
            return try await output(of: workflow, context)
        }
    }
}

/// A workflow with properties that only the runtime sets. They are not part of its input schema, so callers cannot
/// supply them.
package protocol InternalProperties {
    static var internalProperties: Set<String> { get }
}

extension JSONValue {
    /// Returns an object schema without the given properties.
    fileprivate func removing(_ names: Set<String>) -> JSONValue {
        guard !names.isEmpty, case .object(let members) = self, case .object(let properties)? = self["properties"]
        else {
            return self
        }
        let kept = JSONValue.object(properties.filter { !names.contains($0.name) })
        return .object(members.map { ($0.name, $0.name == "properties" ? kept : $0.value) })
    }
}

extension WorkflowFunction {
    /// Returns the latest version of each workflow, sorted by name.
    package static func latest(of workflows: [any Workflow.Type]) -> [WorkflowFunction] {
        func erased<W: Workflow>(_ type: W.Type) -> WorkflowFunction { WorkflowFunction(type) }
        var latest: [String: WorkflowFunction] = [:]
        for function in workflows.map({ erased($0) }) where latest[function.name]?.version ?? 0 < function.version {
            latest[function.name] = function
        }
        return latest.values.sorted { $0.name < $1.name }
    }

    /// Validates an input. For a schedule, it also validates the input of the scheduled workflow.
    ///
    /// - Parameters:
    ///   - input: The input to validate.
    ///   - isStored: Whether the input comes from an earlier workflow. Unknown members are then allowed, because the
    ///     type may have changed.
    ///   - find: Looks up another workflow of the application by name.
    /// - Throws: ``OrchestraError`` with `invalidArgument` if a property is missing, invalid or unknown.
    package func check(
        _ input: Payload, isStored: Bool = false, among find: (String) -> WorkflowFunction?
    ) throws(OrchestraError) {
        guard name != Schedule.name || BlobReference(input.text) == nil else {
            throw OrchestraError(
                .tooLarge, "The input of a schedule must fit into a record.",
                nextStep: "Upload the data as a blob, and pass its id.")
        }
        let parsed = isStored ? nil : try parse(input)
        if let schedule = try decode(input) as? Schedule {
            guard let scheduled = find(schedule.workflow) else {
                throw OrchestraError(.invalidArgument, "No workflow is named \"\(schedule.workflow.prefix(100))\".")
            }
            try scheduled.check(Payload(schedule.input ?? [:]), isStored: isStored, among: find)
        }
        // The decoder ignores unknown members, which would hide a caller's mistake.
        guard let parsed else { return }
        // A schema allows any member if the type's decoder rejects sample values, as that of a schedule does.
        var closed = schema
        if hasInternalProperties { closed.set("additionalProperties", false) }
        guard let name = JSONSchema.unknownMember(in: parsed, of: closed) else { return }
        throw OrchestraError(
            .invalidArgument, "The input property \"\(name)\" is unknown.",
            nextStep: "The valid properties are: "
                + "\((schema["properties"]?.objectValue ?? [:]).keys.sorted().joined(separator: ", ")).")
    }

    /// Returns the JSON of an input, or `nil` if the input is the text of the workflow's only property. An object can
    /// also arrive inside a string.
    private func parse(_ input: Payload) throws(OrchestraError) -> JSONValue? {
        // The error below explains the failure.
        let parsed = try? JSONValue(parsing: Bytes(input.text.utf8))
        if let soleString, !input.isJSON, !input.text.hasPrefix("{") || parsed?[soleString] == nil { return nil }
        guard let parsed else {
            throw OrchestraError(.invalidArgument, "The input is not valid JSON, or it repeats a member's name.")
        }
        return parsed
    }
}
