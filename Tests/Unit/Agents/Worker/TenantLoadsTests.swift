import OrchestraCore
import OrchestraKafka
import OrchestraRecords
import Testing

@testable import OrchestraWorker

@Suite struct TenantLoadsTests {
    /// A board with two agents that have the default concurrency.
    private struct Worker {
        private static let place = TopicPartition(topic: "t", partition: 0)
        private static let slots = AgentWorkerConfiguration.defaultConcurrency

        var board = TaskBoard(limits: .init(tenantStarts: 4), agents: ["a": slots, "b": slots])
        private var nextOffset: Int64 = 0

        init() { board.assign([Worker.place]) }

        mutating func add(_ count: Int, of workflow: String, for agent: String, inputSize: Int = 0) {
            let now = Timestamp.now
            let task = AgentTask(
                taskId: "\(workflow)/0", workflowId: workflow, agent: agent,
                input: String(repeating: "x", count: inputSize), createdAt: now, deadline: now)
            for _ in 0..<count {
                board.add(
                    ConsumedRecord(
                        topicPartition: Worker.place, offset: nextOffset, timestamp: now, key: nil, value: []),
                    task: task)
                nextOffset += 1
            }
        }

        /// Dequeues the tasks that may start, and leaves them starting.
        mutating func dequeueAll(for agent: String) -> [TaskBoard.Ticket] {
            var tickets: [TaskBoard.Ticket] = []
            while let ticket = board.dequeue(for: agent) { tickets.append(ticket) }
            return tickets
        }

        /// Starts tasks until no more may run.
        mutating func runAll(for agent: String) -> [TaskBoard.Ticket] {
            var tickets: [TaskBoard.Ticket] = []
            while let ticket = board.dequeue(for: agent) {
                board.endStart(of: ticket)
                tickets.append(ticket)
            }
            return tickets
        }
    }

    @Test func aTenantStartsAFewTasksAtATime() {
        var worker = Worker()
        worker.add(100, of: "~busy~w", for: "a")
        let starting = worker.dequeueAll(for: "a")
        #expect(starting.count == 4)

        worker.add(1, of: "~other~w", for: "a")
        worker.add(10, of: "without a tenant", for: "a")
        let others = worker.dequeueAll(for: "a")
        #expect(others.count == 11)

        // The end of a start and the end of its task free only one place.
        worker.board.endStart(of: starting[0])
        worker.board.finish(starting[0], isDone: true)
        worker.board.finish(starting[1], isDone: false)
        let next = worker.dequeueAll(for: "a")
        #expect(next.count == 2)
    }

    @Test func aTenantsAgentsShareItsStarts() {
        var worker = Worker()
        for agent in ["a", "b"] { worker.add(100, of: "~busy~w", for: agent) }
        let first = worker.dequeueAll(for: "a")
        let second = worker.dequeueAll(for: "b")
        for ticket in first { worker.board.endStart(of: ticket) }
        let third = worker.dequeueAll(for: "a")
        #expect([first.count, second.count, third.count] == [4, 2, 2])
    }

    @Test func aTenantsRunningTasksDoNotGrowWithTheNumberOfAgents() {
        var worker = Worker()
        for agent in ["a", "b"] { worker.add(4_096, of: "~busy~w", for: agent) }
        let running = worker.runAll(for: "a") + worker.runAll(for: "b")
        #expect(running.count == 4_096)

        worker.add(100, of: "~other~w", for: "b")
        worker.board.finish(running[0], isDone: true)
        let next = worker.runAll(for: "b")
        #expect(next.count == 101)
    }

    @Test func aLargeInputCountsAsManyTasks() {
        var worker = Worker()
        worker.add(1_000, of: "~busy~w", for: "a", inputSize: 15 * (32 << 10))
        let large = worker.runAll(for: "a")
        #expect(large.count == 4_096 / 16)

        // The tenant's other agents still make progress.
        worker.add(1_000, of: "~busy~w", for: "b")
        let small = worker.runAll(for: "b")
        #expect(small.count == 64)
    }
}
