import OrchestraCore
package import OrchestraGrains
import OrchestraRecords

/// Deletes a workflow, its children and the data that other grains have stored from it.
package struct DeleteWorkflow: GrainCommand {
    package typealias Reply = NoReply
    package static let name = "Delete"

    package init() {}
}

/// A grain that stores data from a workflow, which must be erased if that workflow is deleted.
struct Dependent: Codable, Sendable {
    /// The grain's id, as `type/key`.
    var grain: String
    /// The id of the workflow from which the data came. It can be a descendant that has expired.
    var source: String
}

/// Tells a workflow about grains that store data from it.
struct AddDependents: GrainCommand {
    typealias Reply = NoReply
    var dependents: [Dependent]
}

/// The query for the id that distinguishes a workflow from earlier ones with the same workflow id.
package struct GetRunID: GrainQuery {
    package typealias Reply = String

    package init() {}
}

extension Turn {
    /// Makes this grain receive ``EraseData`` when a workflow is deleted. That does not happen when it expires.
    package mutating func register(asDependentOf workflow: String) throws {
        let command = AddDependents(dependents: [Dependent(grain: grain.description, source: workflow)])
        try tell(command, to: WorkflowGrain.type, key: workflow, acrossTenants: true)
    }

    /// Deletes an internal workflow, such as a webhook delivery, in a later turn. Other workflows are not affected.
    package mutating func delete(internalWorkflow id: String) throws {
        try tell(EraseData(.everything), to: WorkflowGrain.type, key: id)
    }
}

extension WorkflowContext {
    /// Registers this ``DerivedWorkflow`` for deletion when any of the given workflows is deleted.
    package func depend(on workflows: [String], step: String) async throws {
        let request = StepRequest(step, kind: .entries, input: StepRequest.digest(of: workflows.flatMap(\.utf8)))
        _ = try await text(
            StepCommand(request, isSame: { _ in true }) { turn, _ in
                for workflow in workflows { try turn.register(asDependentOf: workflow) }
                return ""
            })
    }
}

/// Deletes workflows.
///
/// A deletion replaces the state with a *tombstone*, which has no user data, and then tells the workflow's children and
/// dependent grains. The tombstone outlasts the messages and tool calls that were already on their way. It
/// keeps the step count, so a new workflow with the same id gives its children new ids.
extension WorkflowGrain {
    /// The grain ids of the child workflows, as `type/key`.
    static let children = DurableList<String>("children")
    static let dependents = DurableList<Dependent>("dependents")
    static let erasureReminder = "erase"
    static let idleReminder = "idle"

    private static let tombstoneLifetime = Duration.hours(2)
    private static let erasuresPerTurn = 2_000
    /// The number of children that a workflow remembers across continue-as-new. Retention removes the older ones.
    private static let rememberedChildren = 5_000

    /// Whether the id is unused, because no workflow was started with it or because that workflow was deleted.
    var isVacant: Bool { state.workflow.isEmpty }

    /// Returns whether an event repeats the start of the deleted workflow, which it must not bring back.
    func repeatsDeletedStart(_ event: WorkflowStartEvent) -> Bool {
        state.deletedAt != nil && event.acceptedAt <= state.acceptedAt && event.parent == nil
    }

    /// Ends the workflow without running its function, and removes its data.
    mutating func delete(_ turn: inout Turn) throws {
        state.deletedAt = turn.now
        if state.status == .running { try finish(.cancelled(reason: "The workflow was deleted."), &turn) }
        if state.execution.parent == nil, !state.runId.isEmpty { try notifyOfDeletion(&turn) }
        try becomeTombstone(&turn)
        state.erasedCount = 0
        try continueErasure(&turn)
    }

    private mutating func becomeTombstone(_ turn: inout Turn) throws {
        try turn.releaseBlobs()
        turn.removeAll(from: .journal)
        turn.removeAll(from: DurableList<JSONDocument>.written)
        for reminder in [WorkflowGrain.retentionReminder, WorkflowGrain.idleReminder, WorkflowGrain.stepReminder] {
            turn.cancelReminder(reminder)
        }
        let earlier = state
        self = WorkflowGrain()
        state.execution.stepCount = earlier.execution.stepCount
        state.acceptedAt = earlier.acceptedAt
        state.deletedAt = turn.now
    }

    /// Tells the next children and dependent grains about the deletion.
    mutating func continueErasure(_ turn: inout Turn) throws {
        guard var position = state.erasedCount.map(Int.init) else { return }
        let childCount = turn.count(of: WorkflowGrain.children)
        let total = childCount + turn.count(of: WorkflowGrain.dependents)
        let end = min(position + WorkflowGrain.erasuresPerTurn, total)
        while position < end {
            let (list, first) =
                position < childCount
                ? (WorkflowGrain.children.name, position) : (WorkflowGrain.dependents.name, position - childCount)
            let page = turn.readElements(ofList: list, from: first, limit: end - position).elements
            // The page is empty if the silo no longer has the partition.
            guard !page.isEmpty else { break }
            for element in Set(page).sorted(by: { $0.lexicographicallyPrecedes($1) }) {
                let dependent =
                    position < childCount
                    ? Dependent(grain: try MessageCoding.decode(String.self, from: element), source: turn.key)
                    : try MessageCoding.decode(Dependent.self, from: element)
                try erase(in: dependent, &turn)
            }
            position += page.count
        }
        guard position == total else {
            state.erasedCount = Int32(position)
            return try turn.schedule(WorkflowGrain.erasureReminder, at: turn.now)
        }
        state.erasedCount = nil
        try keepOnlyTombstone(for: WorkflowGrain.tombstoneLifetime, &turn)
    }

    private func keepOnlyTombstone(for lifetime: Duration, _ turn: inout Turn) throws {
        turn.removeAll(from: WorkflowGrain.children)
        turn.removeAll(from: WorkflowGrain.dependents)
        try turn.schedule(WorkflowGrain.retentionReminder, at: turn.now + lifetime)
    }

    private func erase(in dependent: Dependent, _ turn: inout Turn) throws {
        let grain = try GrainID(parsing: dependent.grain)
        try turn.tell(EraseData(.workflow(id: dependent.source)), to: grain.type, key: grain.key, acrossTenants: true)
    }

    /// Handles the deletion of a parent, or of the grain that started this internal workflow.
    mutating func erase(_ erasure: EraseData, _ turn: inout Turn) throws {
        guard !turn.identity.isDirect else { throw WorkflowGrain.notFound(turn.key) }
        switch erasure.source {
        // Another workflow may have had the child's id, and a child that was reset no longer belongs to its parent.
        case .workflow(let source):
            let isChild = state.execution.parent?.hasPrefix("\(source)/") == true
            if isChild || turn.workflows.latest(state.workflow)?.isDerived == true { try delete(&turn) }
        case .everything: if isInternal { try delete(&turn) }
        case .user: break
        }
    }

    mutating func add(_ command: AddDependents, _ turn: inout Turn) throws {
        guard !turn.identity.isDirect else { throw WorkflowGrain.notFound(turn.key) }
        for dependent in command.dependents {
            if state.deletedAt != nil { try erase(in: dependent, &turn) }
            if !isVacant { try turn.append(dependent, to: WorkflowGrain.dependents) }
        }
    }

    /// Removes a workflow at the end of its retention. Its dependents move to its parent, so that deleting the parent
    /// later still erases their data.
    mutating func expire(_ turn: inout Turn) throws {
        if let parent = state.execution.parent.flatMap(WorkflowGrain.split(parent:)) {
            let all = try turn.allElements(ofList: WorkflowGrain.dependents.name, from: 0).map {
                try MessageCoding.decode(Dependent.self, from: $0)
            }
            for start in stride(from: 0, to: all.count, by: 500) {
                let command = AddDependents(dependents: Array(all.dropFirst(start).prefix(500)))
                try turn.tell(command, to: WorkflowGrain.type, key: parent.id)
            }
        }
        try turn.releaseBlobs()
        turn.deleteState()
    }

    /// Prepares a tombstone for a new workflow.
    mutating func removeTombstone(_ turn: inout Turn) throws(OrchestraError) {
        guard state.deletedAt != nil else { return }
        guard state.erasedCount == nil else {
            throw OrchestraError(
                .conflict, "The workflow \"\(turn.key)\" is still being deleted.", nextStep: "Try again in a moment.")
        }
        state.deletedAt = nil
        turn.cancelReminder(WorkflowGrain.retentionReminder)
    }

    /// Restarts the retention of an idle conversation, and trims the list of children to the latest ones.
    func didContinueAsNew(_ turn: inout Turn) throws {
        if let retention = turn.workflows.idleRetention[state.workflow] {
            try turn.schedule(WorkflowGrain.idleReminder, at: turn.now + retention)
        }
        let list = WorkflowGrain.children
        let kept = WorkflowGrain.rememberedChildren
        let count = turn.count(of: list)
        guard count >= 2 * kept else { return }
        let latest = turn.allElements(ofList: list.name, from: count - kept)
        turn.removeAll(from: list)
        for child in latest { try turn.append(child, toList: list.name) }
    }

    /// Removes a conversation that has received no message for its retention time. Its memories and effects remain.
    mutating func expireIfIdle(_ turn: inout Turn) throws {
        guard state.status == .running, state.execution.eventCount == 0, state.execution.unreadSignals.isEmpty,
            turn.workflows.idleRetention[state.workflow] != nil
        else { return }
        try turn.workflows.observer?.didRemove(state.workflow, owner: Caller(encoded: state.owner), &turn)
        evictRun()
        try becomeTombstone(&turn)
        // The children of a new conversation must not get the ids of those that are still retained.
        try keepOnlyTombstone(for: turn.workflows.retention, &turn)
    }
}
