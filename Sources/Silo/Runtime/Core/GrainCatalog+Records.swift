import OrchestraAvro
package import OrchestraCore
import OrchestraGrains
package import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords

/// Converts consumed records to turn inputs, and classifies the records that cannot be converted.
extension GrainCatalog {
    /// Returns how to handle a record, or `nil` if the writer's schema must be fetched first.
    package func knownDisposition(of record: ConsumedRecord, at origin: BatchOrigin) -> PreparedBatch.Disposition? {
        decide(record, origin) { topic, value in
            if topic == Topics.commands {
                return try origin.codec.decodeIfKnown(GrainCommandRecord.self, from: value)
            }
            return try subscribers[topic]?.first?.streams[topic]?.decodeIfKnown(value, origin.codec)
        }
    }

    /// Fetches the writer's schema and returns how to handle the record.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the schema registry is unreachable. The caller should retry
    ///   later.
    package func disposition(of record: ConsumedRecord, at origin: BatchOrigin) async throws(OrchestraError)
        -> PreparedBatch.Disposition
    {
        let value = record.value ?? []
        let topic = record.topicPartition.topic
        let event: (any StreamRecord)?
        do {
            if topic == Topics.commands {
                event = try await origin.codec.decode(GrainCommandRecord.self, from: value)
            } else {
                event = try await subscribers[topic]?.first?.streams[topic]?.decode(value, origin.codec)
            }
        } catch let error as AvroError where error.isRetriable {
            throw error.orchestraError
        } catch {
            return GrainCatalog.undecodable(error)
        }
        return decide(record, origin) { _, _ in event }
            ?? .deadLetter(code: "undecodable", reason: "No stream uses the record's schema.")
    }

    private func decide(
        _ record: ConsumedRecord, _ origin: BatchOrigin, decode: (String, Bytes) throws -> (any StreamRecord)?
    ) -> PreparedBatch.Disposition? {
        let topic = record.topicPartition.topic
        guard let keyBytes = record.key else {
            return .deadLetter(code: "nullKey", reason: "The record has no key, so it belongs to no grain.")
        }
        guard !keyBytes.isEmpty else {
            return .deadLetter(code: "emptyKey", reason: "The record's key is empty.")
        }
        guard let key = String(utf8: keyBytes), GrainID.isKey(key) else {
            let reason =
                "The record's key (\(keyBytes.count) bytes) is not a valid grain key. A key must be UTF-8 "
                + "without NUL characters, and at most \(GrainID.maximumKeyLength) bytes long."
            return .deadLetter(code: "invalidKey", reason: reason)
        }
        let home = origin.partitioner.partition(forKey: keyBytes)
        guard home == origin.partition else { return .republish(partition: home) }
        guard let value = record.value else {
            return .deadLetter(code: "nullValue", reason: "The record has no value.")
        }
        do {
            guard let event = try decode(topic, value) else { return nil }
            return try turns(for: event, key: key, record, as: origin.serviceIdentity)
        } catch {
            return GrainCatalog.undecodable(error)
        }
    }

    private func turns(for event: any StreamRecord, key: String, _ record: ConsumedRecord, as service: Caller) throws
        -> PreparedBatch.Disposition
    {
        let topic = record.topicPartition.topic
        if topic == Topics.commands {
            return try turn(for: unwrapped(event, GrainCommandRecord.self), key: key, record)
        }
        let traceParent = record.headers.last { $0.name == "traceparent" }?.value.flatMap(String.init(utf8:))
        var caller = service
        if let names = record.headers.last(where: { $0.name == OutgoingRecord.requestersHeader })?.value {
            let requesters = String(decoding: names.prefix(16 << 10), as: UTF8.self).split(separator: ",")
            caller = service.addingRequesters(Set(requesters.map(String.init)))
        }
        return .turns(
            try subscribers[topic, default: []].map { kind in
                TurnInput(
                    source: .record(record), grain: try GrainID(type: kind.type, key: key),
                    handler: .event(topic: topic), payload: .event(event), traceParent: traceParent, caller: caller)
            })
    }

    private func turn(for command: GrainCommandRecord, key: String, _ record: ConsumedRecord) throws
        -> PreparedBatch.Disposition
    {
        guard command.grainKey == key else {
            let reason = "The command is for the grain key \"\(command.grainKey)\", but its record key is \"\(key)\"."
            return .deadLetter(code: "invalidKey", reason: reason)
        }
        let type = try GrainType(command.grainType)
        let address = ReplyAddress(command)
        guard let kind = kinds[type] else {
            let problem = inMemoryKinds[type] == nil ? "is unknown" : "is in-memory and cannot receive one-way commands"
            let reason = "\(command.sentBy) sent \(command.method) to the grain type \"\(type)\", which \(problem)."
            guard let address else { return .deadLetter(code: "unimplemented", reason: reason) }
            return .failure(
                try address.failure(
                    OrchestraError(.unimplemented, reason), from: GrainID(type: type, key: key),
                    at: command.sentAt, traceParent: command.traceParent))
        }
        let (handler, payload): (HandlerName, TurnPayload) =
            switch command.kind {
            case .command:
                (
                    kind.hasQuery(command.method) ? .query(command.method) : .command(command.method),
                    .command(command.payload)
                )
            case .reply, .failure: (.reply(command.method), .reply(try CommandReply(command)))
            }
        return .turns([
            TurnInput(
                source: .record(record), grain: try GrainID(type: type, key: key), handler: handler, payload: payload,
                traceParent: command.traceParent, caller: try Caller(encoded: command.caller), replyAddress: address)
        ])
    }

    private static func undecodable(_ error: any Error) -> PreparedBatch.Disposition {
        let code = (error as? AvroError).map { $0.code.rawValue } ?? "undecodable"
        return .deadLetter(code: code, reason: "\(error)")
    }
}
