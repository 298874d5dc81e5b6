import OrchestraAgents
import OrchestraKafka
import OrchestraRecords
import OrchestraSilo
import Synchronization

/// The changes that a test cluster makes to an ordinary run: recorded tool results, aborted transactions, and one
/// simulated crash.
final class FaultInjector: Sendable {
    /// The kinds of boundary at which a process can crash. Each kind is counted separately, because concurrent work
    /// does not reach them in a fixed order.
    enum Boundary: CaseIterable {
        case beforeCommit, afterCommit, beforeTool, afterTool, afterTask
    }

    private struct State {
        var counts: [Boundary: Int] = [:]
        var target: (boundary: Boundary, number: Int)?
        var crash: String?
        var recordedTools: Recording<EvaluationCase.Call>?
        var isExploringCrashes = false
        var abortsLeft = 0
    }

    private let state = Mutex(State())

    /// The number of boundaries of each kind since ``plan(crashAt:)``.
    var counts: [Boundary: Int] { state.withLock { $0.counts } }
    /// A description of the crash, once it has happened.
    var crash: String? { state.withLock { $0.crash } }

    /// Resets the counts of boundaries, and plans a crash at the given one.
    func plan(crashAt target: (boundary: Boundary, number: Int)?) {
        state.withLock {
            $0.counts = [:]
            $0.target = target
            $0.isExploringCrashes = true
        }
    }

    /// Aborts the next transactions that change the changelog.
    func abortCommits(_ count: Int) { state.withLock { $0.abortsLeft += count } }

    private func takeAbort() -> Bool {
        state.withLock { state in
            guard state.abortsLeft > 0 else { return false }
            state.abortsLeft -= 1
            return true
        }
    }

    /// Answers tool calls from a recording instead of running the tools.
    func answerTools(from calls: [EvaluationCase.Call]) {
        // Rejected calls never reach their tool. A later call of the same tool would consume their records.
        state.withLock { $0.recordedTools = Recording(calls.filter { $0.outcome != .rejected }) }
    }

    /// Counts a boundary, and returns whether the crash happens there.
    private func crashes(at boundary: Boundary, _ describe: (_ number: Int) -> String) -> Bool {
        state.withLock { state in
            state.counts[boundary, default: 0] += 1
            guard let target = state.target, target == (boundary, state.counts[boundary, default: 0]) else {
                return false
            }
            state.crash = describe(target.number)
            return true
        }
    }

    /// Returns the fault of a commit. A fenced silo discards its memory and restores its partition from the changelog.
    func fault(of batch: TransactionBatch) -> MemoryLog.Fault? {
        // Heartbeats are sent in real time, so they must not use up a fault.
        guard batch.records.contains(where: { $0.topic == Topics.state }) else { return nil }
        if takeAbort() { return .abort(name: "COORDINATOR_NOT_AVAILABLE") }
        if crashes(at: .beforeCommit, { "The silo crashes before commit \($0)." }) { return .fence }
        return crashes(at: .afterCommit, { "The silo crashes after commit \($0)." }) ? .commitThenFence : nil
    }

    /// Runs a task. If its worker crashes, the task runs again, as it would on another worker.
    func run(_ task: AgentTask, _ original: TaskExecution) async throws -> AgentResult {
        guard state.withLock({ $0.isExploringCrashes || $0.recordedTools != nil }) else {
            return try await original.run(task).0
        }
        let crashed = AsyncStream.makeStream(of: Void.self)
        let result = try await withThrowingTaskGroup(of: AgentResult?.self) { group in
            defer { group.cancelAll() }
            group.addTask {
                var execution = original
                execution.toolHook = ToolHook { tool, arguments, run in
                    func crash(at boundary: Boundary, _ when: String) async throws {
                        guard self.crashes(at: boundary, { _ in "The worker crashes \(when) \(tool) \(arguments)." })
                        else {
                            return
                        }
                        crashed.continuation.yield()
                        // The task does nothing more until it is cancelled.
                        try await Task.sleep(for: .days(1))
                    }
                    try await crash(at: .beforeTool, "just before it runs")
                    let result = try await self.call(tool, arguments: arguments, run: run)
                    try await crash(at: .afterTool, "just after it has run")
                    return result
                }
                return try await execution.run(task).0
            }
            group.addTask {
                for await _ in crashed.stream { break }
                return nil
            }
            return try await group.next() ?? nil
        }
        let lost = { (number: Int) in "The worker crashes before it sends the result of task \(number) (\(task.agent))."
        }
        if let result, !crashes(at: .afterTask, lost) { return result }
        var execution = original
        // The crashed run is known to be dead, so the new run need not wait for seconds to find that out.
        execution.toolHook = ToolHook(pollInterval: .milliseconds(1)) {
            try await self.call($0, arguments: $1, run: $2)
        }
        return try await execution.run(task).0
    }

    private func call(_ tool: String, arguments: String, run: () async throws -> MessageContent) async throws
        -> MessageContent
    {
        guard let recording = state.withLock({ $0.recordedTools }) else { return try await run() }
        let call = EvaluationCase.Call(ToolCall(id: "", name: tool, arguments: arguments))
        // An approver or a middleware may have changed the arguments that the transcript shows.
        guard let recorded = recording.next(where: call.matches) ?? recording.next(where: { $0.name == tool }) else {
            throw ToolError("The recording has no call of \(tool).")
        }
        let text = recorded.result ?? ""
        switch recorded.outcome {
        case .succeeded: return MessageContent(text)
        case .unknown: throw OrchestraError(.outcomeUnknown, text)
        case .failed, .rejected, .interrupted, nil: throw ToolError(text)
        }
    }
}

/// Recorded values, each of which answers one request.
final class Recording<Element: Sendable>: Sendable {
    private let elements: [Element]
    private let used = Mutex<Set<Int>>([])

    init(_ elements: [Element]) { self.elements = elements }

    /// Returns the first match that has not been used. If all have been used, it returns the last one again.
    func next(where isMatch: (Element) -> Bool) -> Element? {
        let matches = elements.indices.filter { isMatch(elements[$0]) }
        return (used.withLock { used in matches.first { used.insert($0).inserted } } ?? matches.last).map {
            elements[$0]
        }
    }
}
