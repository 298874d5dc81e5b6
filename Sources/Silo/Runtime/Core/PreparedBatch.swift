package import OrchestraCore
import OrchestraGrains
package import OrchestraKafka
package import OrchestraRecords

/// A decoded batch that is ready to run. It contains the turn inputs and the work that needs no turn.
package struct PreparedBatch: Sendable {
    /// The way in which a record is handled.
    package enum Disposition: Sendable {
        case turns([TurnInput])
        case deadLetter(code: String, reason: String)
        /// The command failed, and this record reports the failure to its sender.
        case failure(GrainCommandRecord)
        /// The record belongs to another partition of its topic, and is republished there in the same transaction.
        case republish(partition: Int32)
    }

    package var inputs: [TurnInput] = []
    /// The records that need no turn.
    package var others: [(record: ConsumedRecord, disposition: Disposition)] = []
    /// The changelog records to delete, other than grain records.
    package var deleted: [ChangelogKey] = []
    /// Whether the batch has a ``Batch/rejection``.
    var isRejected = false

    private let catalog: GrainCatalog

    package init(_ catalog: GrainCatalog) { self.catalog = catalog }

    private func options(of grain: GrainID) -> GrainOptions? { catalog.kinds[grain.type]?.environment.options }

    /// Adds a record. Pass ``Batch/poisonError`` as `poisonError`.
    mutating func add(_ record: ConsumedRecord, _ disposition: Disposition, poisonError: OrchestraError?) {
        guard let poisonError else {
            if case .turns(let turns) = disposition { inputs += turns } else { others.append((record, disposition)) }
            return
        }
        if case .turns(let turns) = disposition, let input = turns.first, turns.count == 1 {
            if isKept(by: input.grain, poisonError) { return inputs.append(input) }
            // The grain records that it could not be created.
            if isRejected, options(of: input.grain)?.creatingTopic == record.topicPartition.topic {
                return inputs.append(input)
            }
            // The sender is notified of the failure.
            if input.replyAddress != nil { return inputs.append(input.poisoned(with: poisonError)) }
        }
        others.append((record, .deadLetter(code: poisonError.code.rawValue, reason: poisonError.description)))
    }

    /// Returns whether a grain receives an input even though the input has crashed silos.
    ///
    /// A workflow records such an input without running its function. If two more silos crash, the function was not the
    /// cause.
    private func isKept(by grain: GrainID, _ poisonError: OrchestraError?) -> Bool {
        poisonError?.code == .poisonMessage && options(of: grain)?.handlesPoisonMessages == true
    }

    mutating func addCallsAndTimers(of batch: Batch) {
        for call in batch.calls where !call.isAnswered {
            inputs.append(
                TurnInput(
                    source: .call(call), grain: call.request.grain, handler: .command(call.request.method),
                    payload: .command(call.request.payload), traceParent: call.request.traceParent,
                    caller: call.request.caller, poisonError: batch.poisonError))
        }
        // Timers run last, because a call may have been waiting for an owner since before they were due.
        for entry in batch.timers {
            switch entry.subject {
            case .deletion(let key): deleted.append(key)
            // The page has already been removed.
            case .replies: break
            case .timer(let grain, let name):
                inputs.append(
                    TurnInput(
                        source: .timer(GrainTimer(name: name, dueAt: entry.dueAt)), grain: grain, handler: .timer(name),
                        payload: .timer, poisonError: isKept(by: grain, batch.poisonError) ? nil : batch.poisonError))
            }
        }
    }

    /// Groups the inputs by grain. Each grain's inputs are in arrival order, and grains are ordered by their first
    /// input.
    package func grouped() -> [(grain: GrainID, inputs: [TurnInput])] {
        var places: [GrainID: Int] = [:]
        places.reserveCapacity(inputs.count)
        var groups: [(grain: GrainID, inputs: [TurnInput])] = []
        for input in inputs {
            if let place = places[input.grain] {
                groups[place].inputs.append(input)
            } else {
                places[input.grain] = groups.count
                groups.append((input.grain, [input]))
            }
        }
        return groups
    }
}
