import OrchestraCore
import OrchestraKafka
import OrchestraRecords
import Testing

@testable import OrchestraAgents
@testable import OrchestraWorker

@Suite("The worker's scheduling rules")
struct SchedulingTests {
    private func take(_ count: Int, from queue: inout FairQueue<String>) -> [String] {
        (0..<count).compactMap { _ in queue.popFirst() }
    }

    @Test("a tenant gains nothing from a backlog, a high priority or many keys")
    func tenants() {
        var queue = FairQueue<String>()
        for key in 0..<100 { queue.append("big", tenant: Tenant(owning: "~big~"), priority: 1, key: "\(key)") }
        for _ in 0..<2 { queue.append("small", tenant: Tenant(owning: "~small~"), priority: -1, key: "") }
        #expect(take(5, from: &queue) == ["big", "small", "big", "small", "big"])
        #expect(queue.count == 97)
    }

    @Test("priorities are served by weight, and keys in turn")
    func priorities() {
        var queue = FairQueue<String>()
        for (name, priority) in [("low", Int32.min), ("normal", 0), ("high", 1)] {
            for _ in 0..<100 { queue.append(name, tenant: .none, priority: priority, key: "") }
        }
        queue.append("other key", tenant: .none, priority: 1, key: "other")
        let first = take(42, from: &queue)
        #expect(first.prefix(3) == ["high", "other key", "high"])
        #expect(["high", "normal", "low"].map { name in first.count { $0 == name } } == [31, 8, 2])
    }

    @Test("a burst of rate limits halves the concurrency once, and successes restore it")
    func adaptiveLimit() {
        var limit = AdaptiveLimit(maximum: 1_000)
        let start = ContinuousClock.now
        for _ in 0..<50 { limit.recordRejection(generation: 0, running: 100, at: start) }
        #expect(limit.current == 50)
        for _ in 0..<55 { limit.recordSuccess(at: start) }
        #expect(limit.current == 55)
        for _ in 0..<20 { limit.recordRejection(generation: limit.generation, running: 100, at: start) }
        #expect(limit.current == 1)
        for _ in 0..<2_000 { limit.recordSuccess(at: start + .seconds(10)) }
        #expect(limit.current == 1_000)
    }

    @Test("only the poison task reaches the last crash, in few rounds", arguments: [1, 101, 5_000])
    func quarantine(count: Int) {
        var quarantine = Quarantine<(id: Int, crashes: Int32)>()
        for id in 0..<count { quarantine.append((id, 2), crashes: 2) }
        var rounds: Int = 0
        var failed: [Int] = []
        while quarantine.count > 0 {
            rounds += 1
            var running: [(id: Int, crashes: Int32)] = []
            while let task = quarantine.start(where: { _ in true }) { running.append(task) }
            for task in running { quarantine.finish(crashes: task.crashes) }
            guard running.contains(where: { $0.id == count / 2 }) else { continue }
            for (id, crashes) in running {
                if crashes == 4 {
                    failed.append(id)
                } else {
                    quarantine.append((id, crashes + 1), crashes: crashes + 1)
                }
            }
        }
        #expect(failed == [count / 2])
        #expect(rounds <= 3 + count / 6)
    }

    @Test("partitions grow until the workers have equal shares, and then stop growing")
    func growth() {
        #expect(
            [1, 2, 3, 12, 40].map { PartitionGrowth.neededCount(partitions: 16, workers: $0) } == [16, 16, 18, 24, 40])
        var count: Int32 = 4
        for workers in (0..<1_000).map({ 1 + $0 * 7 % 12 }) {
            count = PartitionGrowth.neededCount(partitions: count, workers: workers)
        }
        #expect(count <= 20 * 12)
    }

    @Test("a large backlog is read without its inputs, so that a later tenant is still reached")
    func largeBacklog() {
        let place = TopicPartition(topic: "t", partition: 0)
        let now = Timestamp.now
        var board = TaskBoard(limits: .init(waitingBytes: 1 << 20), agents: ["a": 2])
        board.assign([place])
        for offset: Int64 in 0...300 {
            let id = offset == 300 ? "~small~w" : "~big~w"
            let task = AgentTask(
                taskId: "\(id)/0", workflowId: id, agent: "a", input: String(repeating: "x", count: 50_000),
                createdAt: now, deadline: now, workflow: "W")
            board.add(
                ConsumedRecord(
                    topicPartition: place, offset: offset, timestamp: now, key: nil, value: Bytes(task.input.utf8)),
                task: task)
        }
        let flow = board.pausing()
        let tickets = (0..<3).compactMap { _ in board.dequeue(for: "a") }
        #expect(flow.pause.isEmpty)
        #expect(tickets.map(\.record.offset) == [0, 300])
        #expect(tickets.map(\.needsInput) == [false, true])
    }

    private func add(taskOf id: String, at offset: Int64, to board: inout TaskBoard) {
        let now = Timestamp.now
        let task = AgentTask(
            taskId: "\(id)/0", workflowId: id, agent: "a", input: "", createdAt: now, deadline: now, workflow: "W")
        let place = TopicPartition(topic: "t", partition: 0)
        board.add(
            ConsumedRecord(topicPartition: place, offset: offset, timestamp: now, key: nil, value: []), task: task)
    }

    /// Finishes the tickets that the worker postpones, and returns their number.
    private func finishPostponedTickets(on board: inout TaskBoard) -> Int {
        var count = 0
        while let ticket = board.dequeue() {
            #expect(ticket.isPostponed)
            board.finish(ticket, isDone: true)
            count += 1
        }
        return count
    }

    @Test("reading resumes as soon as a tenant's excess tasks are postponed, although none of its tasks has run")
    func aTenantsQueuedTasksDoNotKeepAWorkerPaused() {
        var board = TaskBoard(limits: .init(waitingBytes: 60_000), agents: ["a": 2])
        board.assign([TopicPartition(topic: "t", partition: 0)])
        for offset: Int64 in 0..<200 { add(taskOf: "~big~w", at: offset, to: &board) }
        #expect(!board.pausing().pause.isEmpty)
        #expect(finishPostponedTickets(on: &board) == 125)
        #expect(!board.pausing().resume.isEmpty)

        add(taskOf: "~small~w", at: 200, to: &board)
        #expect((0..<2).compactMap { _ in board.dequeue(for: "a")?.record.offset } == [0, 200])
    }

    @Test("a tenant's queued task does not fill the window of its partition")
    func aTenantsOvertakenTaskDoesNotPauseItsPartition() throws {
        var board = TaskBoard(limits: .init(window: 40), agents: ["a": 8])
        board.assign([TopicPartition(topic: "t", partition: 0)])
        // The tenant's seven slots are busy with the tasks of another partition.
        let other = TopicPartition(topic: "t", partition: 1)
        board.assign([other])
        let now = Timestamp.now
        for offset: Int64 in 0..<7 {
            let task = AgentTask(
                taskId: "t", workflowId: "~big~w", agent: "a", input: "", createdAt: now, deadline: now)
            board.add(
                ConsumedRecord(topicPartition: other, offset: offset, timestamp: now, key: nil, value: []), task: task)
            _ = board.dequeue(for: "a")
        }
        add(taskOf: "~big~w", at: 0, to: &board)
        var postponedCount = 0
        for offset: Int64 in 1...100 {
            add(taskOf: "~small~w", at: offset, to: &board)
            let ticket = board.dequeue(for: "a")
            board.finish(try #require(ticket), isDone: true)
            postponedCount += finishPostponedTickets(on: &board)
            #expect(board.pausing().pause.isEmpty)
        }
        #expect(postponedCount == 1)
    }
}
