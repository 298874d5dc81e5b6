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

/// Tells a workflow that a schedule has failed to start a run under its id, so that it is not deleted with that schedule.
struct DisownWorkflow: GrainCommand {
    typealias Reply = NoReply
    var schedule: String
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

/// Tells a deleted workflow's children and dependent grains to erase their data.
///
/// A deletion replaces the workflow's state with a *tombstone*, which has no user data. The tombstone outlasts the
/// messages and tool calls that were already on their way.
struct WorkflowErasure: Sendable {
    /// The grain ids of the child workflows, as `type/key`.
    static let children = DurableList<String>("children")
    static let dependents = DurableList<Dependent>("dependents")
    static let reminder = "erase"

    static let tombstoneLifetime = Duration.hours(2)
    private static let erasuresPerTurn = 2_000
    /// The number of children that a workflow remembers across continue-as-new. Retention removes the older ones.
    private static let rememberedChildren = 5_000

    private(set) var deletedAt: Timestamp?
    /// The number of children and dependents that have been told, or `nil` if no erasure is in progress.
    private var erasedCount: Int32?

    init(_ state: WorkflowState) {
        deletedAt = state.deletedAt
        erasedCount = state.erasedCount
    }

    func save(to state: inout WorkflowState) {
        state.deletedAt = deletedAt
        state.erasedCount = erasedCount
    }

    var isDeleted: Bool { deletedAt != nil }

    mutating func markDeleted(at now: Timestamp) { deletedAt = now }

    /// Starts an erasure, which ``proceed(lifetime:_:)`` carries out.
    mutating func begin() { erasedCount = 0 }

    /// Tells the next children and dependent grains about the deletion.
    ///
    /// - Parameter lifetime: The time for which the rest of the workflow is kept when all of them have been told.
    mutating func proceed(lifetime: Duration, _ turn: inout Turn) throws {
        guard var position = erasedCount.map(Int.init) else { return }
        let childCount = turn.count(of: WorkflowErasure.children)
        let total = childCount + turn.count(of: WorkflowErasure.dependents)
        let end = min(position + WorkflowErasure.erasuresPerTurn, total)
        while position < end {
            let (list, first) =
                position < childCount
                ? (WorkflowErasure.children.name, position) : (WorkflowErasure.dependents.name, position - childCount)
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
            erasedCount = Int32(position)
            return try turn.schedule(WorkflowErasure.reminder, at: turn.now)
        }
        erasedCount = nil
        try keepOnlyTombstone(for: lifetime, &turn)
    }

    /// Forgets the children and dependents, and has the tombstone removed after its lifetime.
    func keepOnlyTombstone(for lifetime: Duration, _ turn: inout Turn) throws {
        turn.removeAll(from: WorkflowErasure.children)
        turn.removeAll(from: WorkflowErasure.dependents)
        try turn.schedule(WorkflowGrain.retentionReminder, at: turn.now + lifetime)
    }

    private func erase(in dependent: Dependent, _ turn: inout Turn) throws {
        let grain = try GrainID(parsing: dependent.grain)
        try turn.tell(EraseData(.workflow(id: dependent.source)), to: grain.type, key: grain.key, acrossTenants: true)
    }

    /// Registers grains that store data from the workflow. If it has been deleted, they must erase that data now.
    func add(_ dependents: [Dependent], isVacant: Bool, turn: inout Turn) throws {
        for dependent in dependents {
            if isDeleted { try erase(in: dependent, &turn) }
            if !isVacant { try turn.append(dependent, to: WorkflowErasure.dependents) }
        }
    }

    /// Moves the dependents of a workflow that expires to its parent, so that deleting the parent still erases their
    /// data.
    static func moveDependents(to parent: String, turn: inout Turn) throws {
        let all = try turn.allElements(ofList: dependents.name, from: 0).map {
            try MessageCoding.decode(Dependent.self, from: $0)
        }
        for start in stride(from: 0, to: all.count, by: 500) {
            let command = AddDependents(dependents: Array(all.dropFirst(start).prefix(500)))
            try turn.tell(command, to: WorkflowGrain.type, key: parent)
        }
    }

    /// Trims the list of children to the latest ones.
    static func forgetOldChildren(_ turn: inout Turn) throws {
        let count = turn.count(of: children)
        guard count >= 2 * rememberedChildren else { return }
        let latest = turn.allElements(ofList: children.name, from: count - rememberedChildren)
        turn.removeAll(from: children)
        for child in latest { try turn.append(child, toList: children.name) }
    }

    /// Prepares a tombstone for a new workflow.
    mutating func removeTombstone(_ turn: inout Turn) throws(OrchestraError) {
        guard !turn.isNew else { return }
        guard erasedCount == nil else {
            throw OrchestraError(
                .conflict, "The workflow \"\(turn.key)\" is still being deleted.", nextStep: "Try again in a moment.")
        }
        deletedAt = nil
        turn.cancelReminder(WorkflowGrain.retentionReminder)
    }
}
