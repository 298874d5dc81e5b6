import OrchestraCore
import Synchronization
import Testing

@testable import OrchestraKernel
@testable import OrchestraModels

/// Tests that prompts count against the memory of a tenant's task.
@Suite(.timeLimit(.minutes(5))) struct TaskMemoryTests {
    /// A share that records its size. It has no room for the first `refusals` attempts that do not wait.
    private final class Share: TaskMemory {
        let size = Mutex(0)
        let refusals: Mutex<Int>

        init(refusals: Int = 0) { self.refusals = Mutex(refusals) }

        func grow(to total: Int) { size.withLock { $0 = max($0, total) } }

        func growIfAvailable(to total: Int) -> Bool {
            guard refusals.withLock({ exchange(&$0, with: max($0 - 1, 0)) }) == 0 else { return false }
            grow(to: total)
            return true
        }
    }

    private func send(_ messages: [ChatMessage], in share: Share) async throws(ModelError) {
        var kernel = Kernel(chatCompletion: ScriptedChat(.text("Done.")))
        kernel.taskMemory = share
        _ = try await kernel.complete(ChatRequest(messages: messages))
    }

    private func history(withValues count: Int) -> [ChatMessage] {
        let call = ToolCall(id: "1", name: "f", arguments: "[" + String(repeating: "0,", count: count) + "0]")
        return [.user("Hi."), ChatMessage(.assistant, parts: [], toolCalls: [call]), .user("Go on.")]
    }

    @Test func aTaskWaitsUntilThereIsRoom() async throws {
        let share = Share(refusals: 2)
        #expect(try await share.waitToGrow(to: 1_000, timeout: .seconds(60)))
        #expect(share.size.withLock { $0 } == 1_000)
    }

    @Test func aTaskGivesUpAfterItsTimeout() async throws {
        #expect(try await !Share(refusals: .max).waitToGrow(to: 1_000, timeout: .milliseconds(100)))
    }

    @Test func anOrdinaryPromptDoesNotCount() async throws {
        let share = Share()
        try await send(history(withValues: 10), in: share)
        #expect(share.size.withLock { $0 } == 0)
    }

    @Test func theArgumentsInAPromptCountAsParsedValues() async throws {
        let share = Share()
        try await send(history(withValues: 10_000), in: share)
        #expect(share.size.withLock { $0 } > 10_000 * JSONMeasurement.elementSize)
    }

    @Test func aPromptWithAMillionValuesIsTooLong() async {
        let error = await #expect(throws: ModelError.self) {
            try await send(history(withValues: 1_000_000), in: Share())
        }
        #expect(error?.code == .contextLengthExceeded)
    }
}
