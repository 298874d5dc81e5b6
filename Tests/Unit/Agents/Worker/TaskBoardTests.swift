import OrchestraCore
import OrchestraKafka
import OrchestraRecords
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels
@testable import OrchestraWorker

@Suite("The task board")
struct TaskBoardTests {
    static let place = TopicPartition(topic: "t", partition: 0)
    static let other = TopicPartition(topic: "t", partition: 1)

    private func record(_ offset: Int64, at place: TopicPartition = place, size: Int = 10) -> ConsumedRecord {
        ConsumedRecord(
            topicPartition: place, offset: offset, timestamp: Timestamp(millisecondsSinceEpoch: 0), key: nil,
            value: Bytes(repeating: 0, count: size))
    }

    @Test("finished records advance the commit offset, and abandoned records block it")
    func marks() {
        var board = TaskBoard(limits: .init())
        board.assign([Self.place])
        for offset: Int64 in 0..<3 { board.add(record(offset)) }
        let tickets = (0..<3).compactMap { _ in board.dequeue() }
        #expect(tickets.count == 3)
        board.finish(tickets[0], isDone: true)
        board.finish(tickets[1], isDone: false)
        board.finish(tickets[2], isDone: true)
        #expect(board.committable() == [Self.place: 1])
        board.committed([Self.place: 1])
        #expect(board.committable().isEmpty)
    }

    private func task(_ agent: String) -> AgentTask {
        let now = Timestamp(millisecondsSinceEpoch: 0)
        return AgentTask(taskId: "w/0", workflowId: "w", agent: agent, input: "", createdAt: now, deadline: now)
    }

    @Test(arguments: [(2, 1), (48, 3)])
    func aRateLimitDoesNotRemoveTheSlotsOfOtherTenants(busyCount: Int64, otherCount: Int) throws {
        var board = TaskBoard(limits: .init(tenantStarts: 64), agents: ["agent": 64])
        board.assign([Self.place])
        func start(_ offsets: Range<Int64>, for workflow: String) -> [TaskBoard.Ticket] {
            var task = task("agent")
            task.workflowId = workflow
            for offset in offsets { board.add(record(offset), task: task) }
            return offsets.compactMap { _ in board.dequeue(for: "agent") }
        }
        let limited = try #require(start(0..<busyCount, for: "~busy~w").first)
        board.recordRateLimit(of: limited, at: .now)
        #expect(start(100..<110, for: "~busy~w").isEmpty)
        #expect(start(110..<120, for: "~acme~w").map(\.tenant.name) == Array(repeating: "acme", count: otherCount))
    }

    @Test(arguments: [(3, 3), (4, 3), (64, 56)])
    func aTenantLeavesSlotsToOthers(slots: Int, share: Int) throws {
        var board = TaskBoard(limits: .init(tenantStarts: slots), agents: ["agent": slots])
        board.assign([Self.place])
        func add(_ offsets: Range<Int64>, for workflow: String) {
            var task = task("agent")
            task.workflowId = workflow
            for offset in offsets { board.add(record(offset), task: task) }
        }
        add(0..<100, for: "~busy~w")
        let running = (0..<100).compactMap { _ in board.dequeue(for: "agent") }
        #expect(running.count == share)
        add(100..<200, for: "without a tenant")
        let others = (0..<100).compactMap { _ in board.dequeue(for: "agent") }
        #expect(others.count == slots - share)
        for ticket in running.prefix(2) { board.finish(ticket, isDone: true) }
        let next = Set((0..<2).compactMap { _ in board.dequeue(for: "agent")?.task?.workflowId })
        #expect(next == ["~busy~w", "without a tenant"])
    }

    @Test("reading pauses only when every agent's queue is full")
    func queues() {
        let limits = TaskBoard.Limits(window: 100, waitingRecords: 2, waitingBytes: 1 << 20)
        var board = TaskBoard(limits: limits, agents: ["slow": 8, "quick": 8])
        board.assign([Self.place])
        for offset: Int64 in 0..<10 { board.add(record(offset), task: task("slow")) }
        let first = board.pausing()
        #expect(first.pause.isEmpty)
        board.add(record(10), task: task("quick"))
        board.add(record(11), task: task("unknown"))
        let offsets = ["slow", "quick", nil].map { board.dequeue(for: $0)?.record.offset }
        #expect(offsets == [0, 10, 11])
        for offset: Int64 in 12..<14 { board.add(record(offset), task: task("quick")) }
        let second = board.pausing()
        #expect(second.pause == [Self.place])
    }

    @Test("only records that existed when reading started can be redeliveries")
    func redeliveries() {
        var board = TaskBoard(limits: .init())
        board.assign([Self.place, Self.other])
        board.add(record(3), end: 5)
        board.add(record(4), end: 9)
        board.add(record(5), end: 9)
        board.reachedEnd(of: Self.other, nextOffset: 7)
        board.add(record(7, at: Self.other), end: 9)
        let tickets = (0..<4).map { _ in board.dequeue()?.mayBeRedelivery }
        #expect(tickets == [true, true, false, false])
    }

    @Test("ignores records of unassigned partitions")
    func foreign() {
        var board = TaskBoard(limits: .init())
        board.add(record(0))
        let ticket = board.dequeue()
        #expect(ticket == nil)
    }

    @Test("a revocation drops queued records and commits running records before removing the partition")
    func revocation() throws {
        var board = TaskBoard(limits: .init())
        board.assign([Self.place, Self.other])
        for offset: Int64 in 0..<3 { board.add(record(offset)) }
        board.add(record(0, at: Self.other))
        let first = board.dequeue()
        let running = try #require(first)
        board.drain([Self.place])
        #expect(board.waitingCount == 1)
        #expect(board.isRunning([Self.place]))
        board.finish(running, isDone: true)
        #expect(!board.isRunning([Self.place]))
        #expect(board.committable(in: [Self.place]) == [Self.place: 1])
        board.remove([Self.place])
        #expect(board.committable(in: [Self.place]).isEmpty)
    }

    @Test("a running task is not restarted when its partition is reassigned, and its result is committed")
    func reassignment() throws {
        var board = TaskBoard(limits: .init())
        board.assign([Self.place])
        board.add(record(7))
        let taken = board.dequeue()
        let running = try #require(taken)
        board.remove([Self.place])
        board.assign([Self.place])
        board.add(record(7))
        board.add(record(8))
        let second = board.dequeue()
        let next = try #require(second)
        #expect(next.record.offset == 8)
        board.finish(next, isDone: true)
        #expect(board.committable().isEmpty)
        board.finish(running, isDone: true)
        #expect(board.committable() == [Self.place: 9])
    }

    @Test("a task that finishes between two assignments does not advance the second assignment's offset")
    func lateFinish() throws {
        var board = TaskBoard(limits: .init())
        board.assign([Self.place])
        board.add(record(7))
        let taken = board.dequeue()
        let late = try #require(taken)
        board.remove([Self.place])
        board.finish(late, isDone: true)
        board.assign([Self.place])
        board.finish(late, isDone: true)
        #expect(board.committable().isEmpty)
        board.add(record(7))
        #expect(board.waitingCount == 1)
    }

    @Test("fetching pauses when the queue is full, and resumes when it is half empty")
    func pausing() {
        var board = TaskBoard(limits: .init(window: 100, waitingRecords: 4, waitingBytes: 1 << 20))
        board.assign([Self.place, Self.other])
        for offset: Int64 in 0..<4 { board.add(record(offset)) }
        let pausing1 = board.pausing()
        #expect(pausing1.pause == [Self.place, Self.other])
        let pausing2 = board.pausing()
        #expect(pausing2.pause.isEmpty)
        _ = board.dequeue()
        let pausing3 = board.pausing()
        #expect(pausing3.resume.isEmpty)
        _ = board.dequeue()
        let pausing4 = board.pausing()
        #expect(pausing4.resume == [Self.place, Self.other])
    }

    @Test("large records pause earlier")
    func bytes() {
        var board = TaskBoard(limits: .init(window: 100, waitingRecords: 100, waitingBytes: 5000))
        board.assign([Self.place])
        board.add(record(0, size: 6000))
        let pausing5 = board.pausing()
        #expect(pausing5.pause == [Self.place])
        _ = board.dequeue()
        let pausing6 = board.pausing()
        #expect(pausing6.resume == [Self.place])
    }

    @Test("a full window pauses its partition only, until the slow task ends")
    func window() throws {
        var board = TaskBoard(limits: .init(window: 3, waitingRecords: 100, waitingBytes: 1 << 20))
        board.assign([Self.place, Self.other])
        for offset: Int64 in 0..<3 { board.add(record(offset)) }
        let pausing7 = board.pausing()
        #expect(pausing7.pause == [Self.place])
        let taken = board.dequeue()
        let slow = try #require(taken)
        while let ticket = board.dequeue() { board.finish(ticket, isDone: true) }
        let pausing8 = board.pausing()
        #expect(pausing8.resume.isEmpty)
        board.finish(slow, isDone: true)
        let pausing9 = board.pausing()
        #expect(pausing9.resume == [Self.place])
    }
}
