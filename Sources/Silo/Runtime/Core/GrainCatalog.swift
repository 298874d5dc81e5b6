package import OrchestraAvro
package import OrchestraCore
package import OrchestraGrains

/// The grain types of a silo.
package struct GrainCatalog: Sendable {
    package let kinds: [GrainType: any DurableKind]
    /// The in-memory grain types.
    package let inMemoryKinds: [GrainType: any InMemoryKind]
    /// The grain types that handle each topic's records.
    package let subscribers: [String: [any DurableKind]]
    /// The topics that partitions consume: all handled streams and the durable commands.
    package let inputTopics: [String]
    /// The topics of all streams that grains handle or publish to.
    package let streamTopics: Set<String>

    /// Creates a catalog of the given grain types.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if a name is reserved, a type name or a handler is
    ///   duplicated, or a topic is declared with two record types.
    package init(
        _ grains: [HostedGrain], codec: any RecordCoding, limits: GrainLimits
    ) throws(OrchestraError) {
        var kinds: [GrainType: any DurableKind] = [:]
        var inMemoryKinds: [GrainType: any InMemoryKind] = [:]
        var subscribers: [String: [any DurableKind]] = [:]
        var recordNames: [String: String] = [:]
        var streams: [String: StreamDescription] = [:]
        // Process grains that may publish to all streams last, so that all streams are known by then.
        for hosted in grains.filter({ !$0.options.publishesToAllStreams })
            + grains.filter(\.options.publishesToAllStreams)
        {
            let grain = hosted.grain
            var options = hosted.options
            if options.publishesToAllStreams { options.additionalStreams += streams.values }
            guard !grain.type.name.hasPrefix("orchestra.") else {
                throw OrchestraError(
                    .badConfiguration, "The grain type name \"\(grain.type)\" is reserved.",
                    nextStep: "Choose a name that does not begin with \"orchestra.\".")
            }
            guard kinds[grain.type] == nil, inMemoryKinds[grain.type] == nil else {
                throw OrchestraError(.badConfiguration, "Two grains have the type name \"\(grain.type)\".")
            }
            let made = try GrainCatalog.kind(of: grain, codec: codec, limits: limits, options: options)
            if grain is any InMemoryGrain.Type, let kind = made as? any InMemoryKind {
                inMemoryKinds[grain.type] = kind
                continue
            }
            guard let kind = made as? any DurableKind else {
                throw OrchestraError(
                    .badConfiguration, "\(grain) is neither a durable grain nor an InMemoryGrain.",
                    nextStep: "Do not override its TurnContext type.")
            }
            streams.merge(kind.streams.merging(kind.publishedStreams) { own, _ in own }) { first, _ in first }
            kinds[kind.type] = kind
            for topic in kind.streams.keys { subscribers[topic, default: []].append(kind) }
            for stream in Array(kind.streams.values) + Array(kind.publishedStreams.values) {
                guard !stream.topic.hasPrefix("orchestra.") else {
                    throw OrchestraError(
                        .badConfiguration, "Grain type \(kind.type) declares the reserved stream \"\(stream.topic)\".",
                        nextStep: "Choose a topic name that does not begin with \"orchestra.\".")
                }
                if let other = recordNames.updateValue(stream.recordName, forKey: stream.topic),
                    other != stream.recordName
                {
                    throw OrchestraError(
                        .badConfiguration,
                        "The stream \(stream.topic) is declared with both \(other) and \(stream.recordName) records.",
                        nextStep: "Use one record type for each stream.")
                }
            }
        }
        self.kinds = kinds
        self.inMemoryKinds = inMemoryKinds
        self.subscribers = subscribers
        inputTopics = (Array(subscribers.keys) + [Topics.commands]).sorted()
        streamTopics = Set(recordNames.keys)
    }

    /// Registers the schemas of all streams and states.
    package func register(with codec: any RecordCoding) async throws {
        for kind in kinds.values.sorted(by: { $0.type.name < $1.type.name }) {
            for stream in Array(kind.streams.values) + Array(kind.publishedStreams.values) {
                try await stream.register(codec)
            }
            try await kind.registerState()
        }
    }

    private static func kind<G: Grain>(
        of grain: G.Type, codec: any RecordCoding, limits: GrainLimits, options: GrainOptions
    ) throws(OrchestraError) -> any GrainKind {
        try TypedKind(grain, codec: codec, limits: limits, options: options)
    }
}
