import OrchestraCore
import OrchestraKafka
import Synchronization

/// Hands out the board's records when slots are free, and wakes the committer when offsets can be committed.
final class TaskDispatcher: Sendable {
    typealias Ticket = TaskBoard.Ticket

    fileprivate struct State {
        var board: TaskBoard
        var isClosed = false
        /// The committer, while it waits for an offset to commit.
        var committer: CheckedContinuation<Bool, Never>?
    }

    /// The records that have a slot and must be processed now. The number of slots bounds the stream's buffer.
    let tickets: AsyncStream<Ticket>
    private let continuation: AsyncStream<Ticket>.Continuation
    private let state: Mutex<State>

    /// Creates a dispatcher. `agents` holds the maximum number of concurrent tasks of each agent.
    init(limits: TaskBoard.Limits, agents: [String: Int]) {
        let channel = AsyncStream.makeStream(of: Ticket.self)
        tickets = channel.stream
        continuation = channel.continuation
        state = Mutex(State(board: TaskBoard(limits: limits, agents: agents)))
    }

    /// Changes the board, then hands out the records that can start and wakes the committer.
    func update<Result: Sendable>(_ change: @Sendable (inout TaskBoard) -> Result) -> Result {
        let (result, committer) = state.withLock { state in
            let result = change(&state.board)
            for agent in state.board.agentsWithBacklog where !state.isClosed {
                while let ticket = state.board.dequeue(for: agent) { continuation.yield(ticket) }
            }
            return (result, state.takeCommitter())
        }
        committer?.resume(returning: true)
        return result
    }

    func read<Result: Sendable>(_ body: @Sendable (TaskBoard) -> Result) -> Result {
        state.withLock { body($0.board) }
    }

    /// Suspends until something can be committed.
    ///
    /// - Returns: `false` once the dispatcher is closed.
    func progress() async -> Bool {
        await withCheckedContinuation { continuation in
            let answer: Bool? = state.withLock { state in
                if state.isClosed { return false }
                if !state.board.committable().isEmpty { return true }
                state.committer = continuation
                return nil
            }
            if let answer { continuation.resume(returning: answer) }
        }
    }

    /// Stops dispatching. Running records continue, and queued records are left for redelivery.
    func close() {
        let committer = state.withLock { state in
            state.isClosed = true
            return state.committer.take()
        }
        continuation.finish()
        committer?.resume(returning: false)
    }
}

extension TaskDispatcher.State {
    fileprivate mutating func takeCommitter() -> CheckedContinuation<Bool, Never>? {
        guard committer != nil, !board.committable().isEmpty else { return nil }
        defer { committer = nil }
        return committer
    }
}
