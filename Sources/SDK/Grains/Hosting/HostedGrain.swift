/// A grain type and the options with which a silo runs it.
///
/// An application's grains use the default options. The runtime has no other knowledge of built-in grains, such as the
/// workflow grain.
package struct HostedGrain: Sendable {
    package var grain: any Grain.Type
    package var options: GrainOptions

    package init(_ grain: any Grain.Type, options: GrainOptions? = nil) {
        self.grain = grain
        let builtIn = grain as? any BuiltInGrain.Type
        self.options = options ?? builtIn?.options ?? GrainOptions()
        self.options.access = builtIn?.accessRules
    }
}

/// A grain type that is part of Orchestra.
package protocol BuiltInGrain: Grain {
    /// The calls that users may send. There is no default, so that a new grain cannot forget it.
    static var access: AccessPolicy<Self> { get }
    /// The ways in which the silo treats the grain differently from those of an application. The default is none.
    static var options: GrainOptions { get }
}

extension BuiltInGrain {
    package static var options: GrainOptions { GrainOptions() }
    fileprivate static var accessRules: AccessRules { access.rules }
}

/// Changes how a silo runs the grains of one type.
package struct GrainOptions: Sendable {
    /// The commands that are accepted even when the silo is full or the tenant is over its quota. They stop work or
    /// record something that has already happened, and they store little.
    package var essentialCommands: Set<String> = []
    /// The commands that create a grain and store nothing if it exists. The quota does not apply to a repeat, because
    /// its caller must learn that the grain exists.
    package var creatingCommands: Set<String> = []
    /// The topic whose records create grains. If Kafka rejects the transaction of such a record, the grain handles it
    /// again with ``TurnCalls/rejection`` set, so that it can record the failure.
    package var creatingTopic: String?
    /// Whether the grain limits the work of its own turns and queries. A turn that times out then indicates an
    /// overloaded silo and is retried, and small queries run on the silo's executor.
    package var boundsItsWork = false
    /// Whether the grain stores the identity under which it runs. Its reminders then do not store one.
    package var storesIdentity = false
    /// Whether the grain receives an input that has crashed silos, with ``TurnCalls/isPoisonMessage`` set. Otherwise
    /// the input becomes a dead letter.
    package var handlesPoisonMessages = false
    /// Whether the grain may publish to every stream that any other grain declares.
    package var publishesToAllStreams = false
    /// The streams that the grain may publish to in addition to those that it declares.
    package var additionalStreams: [StreamDescription] = []
    /// The policy of a built-in grain. It is `nil` for a grain of the application, which checks its callers itself.
    package fileprivate(set) var access: AccessRules?
    /// The executor for a small batch that has only turns of this grain type. The turns of a tenant never use it.
    package var preferredExecutor: (any TaskExecutor)?
    /// An object that the grain's turns can read through their environment.
    package var dependency: (any AnyObject & Sendable)?

    package init(essentialCommands: Set<String> = []) { self.essentialCommands = essentialCommands }
}
