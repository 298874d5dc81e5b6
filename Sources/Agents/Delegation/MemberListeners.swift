import OrchestraCore
import OrchestraGrains
import OrchestraModels
import Synchronization

/// Follows the child workflows in which the members of a team answer, and reports their events.
///
/// A team's transcript has an entry at the start and at the end of each member's work. The reader of that transcript
/// passes each entry to ``follow(_:skipping:)`` before it reports the entry, so a member's events precede its message.
final class MemberListeners {
    /// The time to wait for the remaining events of a member that has ended. Its workflow may have been deleted.
    private static let drainTimeout = Duration.seconds(5)
    /// The room for the listeners of all tenants in this process. One stream can start a listener for every member of a
    /// team, so the limits on streams do not bound them.
    private static let capacity = Mutex(Capacity(maximumCount: 4_096))

    private let parent: ConversationListener
    private let emit: @Sendable (ConversationEvent) async -> Void
    /// The listeners by workflow id. They are unstructured tasks, because each is awaited or cancelled separately.
    private var running: [String: Task<Void, Never>] = [:]

    init(of parent: ConversationListener, emit: @escaping @Sendable (ConversationEvent) async -> Void) {
        self.parent = parent
        self.emit = emit
    }

    /// Stops all listeners. The owner must call this method before it returns.
    func cancel() {
        for task in exchange(&running, with: [:]).values { task.cancel() }
    }

    /// Starts or finishes the listener that an entry refers to.
    ///
    /// - Parameter skipped: The workflows that are not worth following, because they have ended long ago.
    func follow(_ entry: ConversationEntry, skipping skipped: Set<String> = []) async {
        if entry.endsTurn { cancel() }
        guard let member = entry.asMember else { return }
        switch member.stage {
        case .started(let firstEntry) where !skipped.contains(member.workflowID):
            // Without a listener, the member's message still arrives when it is complete.
            let holder = parent.workflow.id.capacityHolder
            guard holder == nil || MemberListeners.capacity.withLock({ $0.acquire(for: holder) }) else { return }
            // The listener has its own task, because it continues after this call returns.
            let threads = TenantExecutor.ifNeeded(for: Tenant(owning: member.workflowID))
            running[member.workflowID] = Task(executorPreference: threads) { [parent, emit] in
                defer { if holder != nil { MemberListeners.capacity.withLock { $0.release(for: holder) } } }
                // The member's message is in the team's transcript, so a failure here loses only its tokens.
                let listener = try? await parent.listener(ofMember: member.workflowID) { event in
                    if let event = member.forwarding(event) { await emit(event) }
                }
                guard let listener else { return }
                await ListenerScope.run(readers: listener.readers, reportsEvents: true) {
                    _ = try? await listener.answer(to: member.workflowID, from: firstEntry)
                }
            }
        case .ended:
            guard let task = running.removeValue(forKey: member.workflowID) else { return }
            await withTimeout(MemberListeners.drainTimeout, clock: parent.cluster.clock) {
                await withTaskCancellationHandler {
                    await task.value
                } onCancel: {
                    task.cancel()
                }
            }
        case .started, .spoke: break
        }
    }
}

extension ConversationEntry.Member {
    /// Returns the event that the team's listeners receive for an event of this member, if any.
    fileprivate func forwarding(_ event: ConversationEvent) -> ConversationEvent? {
        switch event {
        // The team decides whether the member's answer becomes part of the transcript.
        case .message(let message) where message.role == .assistant && message.toolCalls.isEmpty: nil
        case .approvalRequested, .delayed, .member: event
        case .text, .reasoning, .restarted, .calling, .message: .member(name, workflowID: workflowID, event)
        }
    }
}
