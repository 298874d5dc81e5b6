import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// The operations of the `recover` command. They need a writable monitor.
extension IntegrityMonitor {
    /// Accepts the current contents of a damaged topic, and creates the topic if it is missing.
    ///
    /// - Parameters:
    ///   - name: The topic, with or without the cluster's prefix.
    ///   - partitionCount: The cluster's partition count. It is used only if the manifest is lost too.
    ///   - replicationFactor: The replication factor of a topic that is created.
    /// - Returns: `false` if the topic has lost nothing. In that case nothing is changed.
    /// - Throws: ``OrchestraError`` if the topic is unknown or has the wrong partition count.
    package func acceptLoss(of name: String, partitionCount: Int32, replicationFactor: Int16) async throws -> Bool {
        let topic = names.topic(ofKafkaName: name) ?? name
        var manifest = try await store.read()
        guard topic == Topics.state || manifest.topics[topic] != nil else {
            let known = manifest.topics.keys.map(names.kafkaName(of:)).sorted().joined(separator: ", ")
            throw OrchestraError(
                .notFound, "\(name) is neither the changelog nor a topic that grains consume.",
                nextStep: "Specify one of these topics: \(known).")
        }
        let builtIn = [Topics.agentResults, Topics.commands, Topics.workflowStartEvents]
        let layout = manifest.layout ?? ClusterManifest.Layout(partitionCount: partitionCount, inputs: builtIn)
        manifest.layout = layout
        let inputs = Set(layout.inputs + [topic]).subtracting([Topics.state]).sorted()
        var snapshot = try await store.snapshot(for: manifest, inputs: inputs)
        snapshot.policies = [:]
        guard let damage = manifest.damage(in: snapshot, inputs: inputs).first(where: { $0.topic == topic }) else {
            return false
        }
        if case .partitionCountChanged = damage { throw damage.error(names) }
        let specifications = Topics.specifications(
            partitionCount: layout.partitionCount, replicationFactor: replicationFactor, streams: [topic])
        let missing = specifications.filter {
            [topic, Topics.manifest].contains($0.name) && snapshot.topics[$0.name] == nil
        }
        try await store.admin.create(missing, timeout: .seconds(30))
        snapshot = try await completeSnapshot(of: topic, for: manifest, inputs: inputs)
        manifest.acceptLoss(of: topic, in: snapshot, inputs: inputs, at: .now)
        try await store.write(manifest)
        return true
    }

    /// Takes a snapshot that has all offsets. The partitions of a new topic may need a moment to elect their leaders.
    private func completeSnapshot(
        of topic: String, for manifest: ClusterManifest, inputs: [String]
    ) async throws -> TopicSnapshot {
        for _ in 0..<10 {
            let snapshot = try await store.snapshot(for: manifest, inputs: inputs)
            func count(_ name: String) -> Int {
                Int(min(snapshot.topics[name]?.partitionCount ?? 0, manifest.layout?.partitionCount ?? 0))
            }
            if snapshot.topics[topic] != nil, snapshot.starts.count == count(Topics.state),
                snapshot.ends.count == ([Topics.state] + inputs).map(count).reduce(0, +)
            {
                return snapshot
            }
            // Kafka has no notification for a finished election, so this polls.
            try await Task.sleep(for: .milliseconds(500))
        }
        throw OrchestraError(
            .unavailable, "Kafka did not report the offsets of all partitions.",
            nextStep: "Try again when every partition has a leader.")
    }

    /// Imports the schemas that the registry has lost, under their former ids.
    ///
    /// - Returns: The number of imported schemas.
    /// - Throws: ``OrchestraError`` if the registry rejects a schema.
    package func restoreSchemas() async throws -> Int {
        var count = 0
        for schema in try await store.read().schemas.values.sorted(by: { $0.id < $1.id })
        where try await !registry.contains(schema) {
            do throws(OrchestraError) {
                try await registry.restore(schema)
            } catch {
                throw OrchestraError(
                    error.code, error.message,
                    nextStep: "Stop all nodes, start an empty registry that allows IMPORT mode, and try again.")
            }
            count += 1
        }
        return count
    }

    /// Removes the schemas that the registry has lost from the manifest. Records that use them stay unreadable.
    ///
    /// - Returns: The number of removed schemas.
    package func acceptLossOfSchemas() async throws -> Int {
        var manifest = try await store.read()
        let recorded = manifest.schemas
        for schema in recorded.values where try await !registry.contains(schema) { manifest.schemas[schema.id] = nil }
        try await store.write(manifest)
        return recorded.count - manifest.schemas.count
    }
}
