import MetricsTestKit
import OrchestraAvro
import OrchestraCore
import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraAvroRegistry
@testable import OrchestraKernel
@testable import OrchestraModels
@testable import OrchestraWorker

/// Tests the worker with a real broker and schema registry.
@Suite("The agent worker", .serialized, .timeLimit(.minutes(5)))
struct AgentWorkerTests {
    @Test("a task becomes a result with the outputs of both functions")
    func summarizer() async throws {
        try await WorkerCluster.with { cluster in
            try await cluster.withWorker(cluster.configuration(), agents: [.summarizer]) { _ in
                let input = "Ants are strong. Ants are many. We like ants."
                try await cluster.send([
                    cluster.task("w1", agent: "summarizer", input: input), cluster.task("w2", agent: "somebody else"),
                    cluster.task("w3", agent: "summarizer", input: ""),
                    cluster.task("w4", agent: "summarizer", input: String(repeating: "word \0", count: 100_000)),
                ])
                let results = try await cluster.results(4)
                let result = try #require(results["w1"])
                #expect(result.taskId == "w1/0")
                #expect(result.outcome == .succeeded)
                #expect(result.output.hasPrefix("Ants are strong.\n\n45 characters, 9 words"))
                #expect(
                    result.functions.map { "\($0.plugin).\($0.function)" } == ["Text.Summarize", "Statistics.Describe"])
                #expect(result.functions.first?.output == "Ants are strong.")
                #expect(result.model == "local")
                #expect(result.worker == "agent-1")
                #expect(result.attempts == 1)
                #expect(results["w3"]?.output.hasPrefix("The text is empty") == true)
                #expect(results["w4"]?.outcome == .succeeded)
                // Another worker may have that agent, so the workflow retries the task.
                let strange = try #require(results["w2"])
                #expect((strange.outcome, strange.attempts, strange.retryAfterMilliseconds) == (.failed, 1, 0))
                #expect(
                    strange.error
                        == "The worker agent-1 of pool default has no agent \"somebody else\". "
                        + "Available agents: summarizer.")
            }
        }
    }

    @Test("a tenant's excess tasks are postponed, and a task behind them runs")
    func aTenantsExcessTasksArePostponed() async throws {
        try await WorkerCluster.with { cluster in
            var configuration = cluster.configuration()
            configuration.limits = TaskBoard.Limits(waitingBytes: 20_000)
            let mayFinish = Promise<Void>()
            let agent = Agent("test", description: "") { context in
                if context.input == "wait" { try await mayFinish.value() }
                return "attempt \(context.attempt)"
            }
            var tasks = (0..<100).map { cluster.task("~big~\($0)", input: "wait") } + [cluster.task("~small~0")]
            for index in tasks.indices { tasks[index].workflow = "W" }
            tasks[100].attempts = 2
            tasks[100].postponements = 2
            try await cluster.withWorker(configuration, agents: [agent]) { _ in
                try await cluster.send(tasks, partition: 0)
                _ = try await cluster.read("agent-results", "the other tenant's result") { records in
                    records.contains { $0.key == Bytes("~small~0".utf8) }
                }
                mayFinish.finish(.success(()))
                let results = try await cluster.results(tasks.count)
                #expect(results["~small~0"]?.output == "attempt 1")
                let postponed = results.values.filter { $0.errorCode == "taskPostponed" }
                #expect(postponed.count > 50)
                #expect(postponed.allSatisfy { $0.retryAfterMilliseconds ?? 0 >= 5_000 && !$0.countsAsAttempt })
            }
        }
    }

    @Test("a worker rejects the topics of another cluster")
    func foreignCluster() async throws {
        try await WorkerCluster.with { cluster in
            let admin = try Admin(cluster.kafka, logger: cluster.logger)
            try await admin.create([TopicSpecification(name: ClusterMark.topic, partitions: 1)], timeout: .seconds(10))
            await admin.close()
            let producer = try Producer(cluster.kafka, logger: cluster.logger)
            let owner = ClusterMark.headers(of: ClusterNames(cluster: "production"))
            _ = try await producer.send(
                ProducerRecord(topic: ClusterMark.topic, partition: 0, key: [1], value: [1], headers: owner))
            await producer.close(timeout: .seconds(5))
            let worker = try AgentWorker(
                cluster.configuration(), handlers: Agent.summarizer.taskHandlers, codec: cluster.codec,
                logger: cluster.logger)
            let refusal = await #expect(throws: OrchestraError.self) { try await worker.run() }
            #expect(refusal?.message.contains("belong to the cluster \"production\"") == true)
        }
    }

    @Test("invalid records become dead letters and do not block later tasks")
    func poison() async throws {
        try await WorkerCluster.with { cluster in
            let good = try cluster.codec.encode(cluster.task("k"))
            let poison: [(key: Bytes?, value: Bytes?, code: String)] = [
                ([1], Bytes("garbage".utf8), "notFramed"), ([2], [0, 0, 0, 99, 99, 1], "unknownSchemaID"),
                ([3], Bytes(good.prefix(good.count / 2)), "endOfData"), ([4], nil, "endOfData"),
                (nil, good, "malformed"),
                (Bytes("other key".utf8), good, "malformed"), ([5], Bytes(repeating: 7, count: 40_000), "notFramed"),
                ([6], [], "notFramed"), ([7], good + [0], "trailingBytes"),
            ]
            for record in poison { try await cluster.sendRaw(key: record.key, value: record.value) }
            try await cluster.send([cluster.task("good")], partition: 0)
            try await cluster.withWorker(cluster.configuration(), agents: [Agent("test", description: "") { $0.input }])
            { _ in
                let results = try await cluster.results(1)
                #expect(results.keys.sorted() == ["good"])
                let letters = try await cluster.read("orchestra.dead-letters", "\(poison.count) dead letters") {
                    $0.count >= poison.count
                }
                #expect(letters.count == poison.count)
                for record in letters {
                    let letter = try await cluster.codec.decode(DeadLetter.self, from: record.value ?? [])
                    let source = poison[Int(letter.offset)]
                    #expect(letter.topic == "agent-tasks")
                    #expect(letter.code == source.code, "offset \(letter.offset): \(letter.reason)")
                    #expect(letter.payload == source.value?.prefix(16_384))
                    #expect(letter.payloadSize == Int32(source.value?.count ?? 0))
                    #expect(record.key == source.key)
                    let code = record.headers.first { $0.name == "orchestra.code" }?.value
                    #expect(code == Bytes(letter.code.utf8))
                }
            }
        }
    }

    @Test("a result says whether its failed task should be retried")
    func failures() async throws {
        try await WorkerCluster.with { cluster in
            let agent = Agent("test", description: "") { context in
                switch context.input {
                case "flaky", "last": throw ModelError(.badResponse, "garbled", isRetriable: true)
                case "always": throw ModelError(.serverError, "server down", isRetriable: true)
                case "busy": throw ModelError(.rateLimited, "wait", isRetriable: true, retryAfter: .seconds(30))
                case "never": throw OrchestraError(.invalidArgument, "not like this")
                case "hang": try await Task.sleep(for: .seconds(600))
                case "large": return String(repeating: "x", count: 900_000)
                default: break
                }
                return "attempt \(context.attempt)"
            }
            try await cluster.withWorker(cluster.configuration(), agents: [agent]) { _ in
                var flaky = cluster.task("flaky", input: "flaky")
                flaky.attempts = 2
                flaky.attemptsLeft = 2
                try await cluster.send([
                    flaky, cluster.task("last", input: "last"), cluster.task("always", input: "always"),
                    cluster.task("busy", input: "busy"), cluster.task("never", input: "never"),
                    cluster.task("large", input: "large"),
                    cluster.task("late", deadline: .seconds(-1)),
                ])
                _ = try await cluster.results(7)
                // This task must start before its deadline, so send it only when the worker is reading and idle.
                try await cluster.send([cluster.task("hang", input: "hang", deadline: .seconds(3))])
                let results = try await cluster.results(8)
                #expect((results["flaky"]?.attempts, results["flaky"]?.retryAfterMilliseconds) == (3, 0))
                #expect((results["flaky"]?.errorCode, results["flaky"]?.countsAsAttempt) == ("badResponse", true))
                #expect(results["last"]?.retryAfterMilliseconds == .some(nil))
                #expect(results["always"]?.outcome == .failed)
                #expect((results["always"]?.attempts, results["always"]?.countsAsAttempt) == (1, false))
                #expect(results["always"]?.error == "serverError: server down")
                #expect(results["always"]?.retryAfterMilliseconds == 0, "A model outage is retryable.")
                #expect((results["busy"]?.attempts, results["busy"]?.retryAfterMilliseconds) == (1, 30_000))
                #expect(results["never"]?.attempts == 1)
                #expect(results["never"]?.retryAfterMilliseconds == .some(nil))
                #expect(results["never"]?.error?.contains("not like this") == true)
                #expect(results["large"]?.outcome == .failed)
                #expect(results["large"]?.error?.contains("the limit is 786432") == true)
                #expect(results["late"]?.outcome == .failed)
                #expect(results["late"]?.error?.contains("According to the clock of worker agent-1") == true)
                #expect((results["late"]?.attempts, results["late"]?.retryAfterMilliseconds) == (1, 0))
                #expect(results["hang"]?.error?.contains("still running at its deadline") == true)
                let letters = try await cluster.read("orchestra.dead-letters", "two dead letters") { $0.count >= 2 }
                #expect(Set(letters.map { String(decoding: $0.key ?? [], as: UTF8.self) }) == ["never", "last"])
            }
        }
    }

    @Test("tasks run concurrently up to the limit, and a slow task does not block the others")
    func concurrency() async throws {
        try await WorkerCluster.with { cluster in
            let running = Mutex((now: 0, most: 0))
            let isReleased = Atomic(false)
            let agent = Agent("test", description: "") { context in
                running.withLock {
                    $0.now += 1
                    $0.most = max($0.most, $0.now)
                }
                if context.input == "slow" {
                    while !isReleased.load(ordering: .relaxed) { try await Task.sleep(for: .milliseconds(5)) }
                } else {
                    try await Task.sleep(for: .milliseconds(2))
                }
                running.withLock { $0.now -= 1 }
                return "ok"
            }
            try await cluster.send(
                [cluster.task("slow", input: "slow")] + (1..<200).map { cluster.task("w\($0)") }, partition: 1)
            try await cluster.withWorker(cluster.configuration(concurrency: 4), agents: [agent]) { _ in
                let others = try await cluster.results(199)
                #expect(others["slow"] == nil)
                isReleased.store(true, ordering: .relaxed)
                #expect(try await cluster.results(200)["slow"]?.output == "ok")
            }
            #expect(running.withLock { $0.most } == 4)
        }
    }

    @Test("an overloaded agent does not block another agent")
    func slowAgent() async throws {
        try await WorkerCluster.with { cluster in
            let isReleased = Atomic(false)
            let slow = Agent("slow", description: "") { _ in
                while !isReleased.load(ordering: .relaxed) { try await Task.sleep(for: .milliseconds(5)) }
                return "at last"
            }
            let quick = Agent("quick", description: "") { _ in "at once" }
            try await cluster.send((0..<500).map { cluster.task("s\($0)", agent: "slow") }, partition: 1)
            try await cluster.send((0..<10).map { cluster.task("q\($0)", agent: "quick") }, partition: 1)
            try await cluster.withWorker(cluster.configuration(concurrency: 4), agents: [slow, quick]) { _ in
                #expect(try await cluster.results(10).values.allSatisfy { $0.output == "at once" })
                isReleased.store(true, ordering: .relaxed)
                _ = try await cluster.results(510)
            }
        }
    }

    @Test("the worker checks possible redeliveries with the workflow, but not new tasks")
    func redeliveries() async throws {
        try await WorkerCluster.with { cluster in
            let runs = Recorder<String>()
            func agent(hangsOn stuck: String) -> Agent {
                Agent("test", description: "") { context in
                    runs.append(context.workflowID)
                    if context.workflowID == stuck { try await Task.sleep(for: .seconds(600)) }
                    return "ok"
                }
            }
            var configuration = cluster.configuration()
            configuration.drainTimeout = .milliseconds(100)
            try await cluster.send((0..<20).map { cluster.task("w\($0)") }, partition: 2)
            try await cluster.withWorker(configuration, agents: [agent(hangsOn: "w5")]) { _ in
                _ = try await cluster.results(19)
            }
            let asked = Recorder<String>()
            configuration.isAwaited = { task in
                asked.append(task.workflowId)
                return task.workflowId == "w5"
            }
            try await cluster.withWorker(configuration, agents: [agent(hangsOn: "")]) { _ in
                _ = try await cluster.results(20)
                try await cluster.send([cluster.task("new")], partition: 2)
                _ = try await cluster.results(21)
            }
            #expect(runs.values.count == 22, "w5 runs twice, and every other task runs once.")
            #expect(Set(asked.values) == Set((5..<20).map { "w\($0)" }))
        }
    }

    @Test("the next worker runs unfinished tasks and skips committed tasks")
    func workerRestart() async throws {
        try await WorkerCluster.with { cluster in
            let runs = Recorder<String>()
            func agent(_ name: String, hangsOn stuck: Set<String>) -> Agent {
                Agent("test", description: "") { context in
                    runs.append("\(name) \(context.workflowID)")
                    if stuck.contains(context.workflowID) { try await Task.sleep(for: .seconds(600)) }
                    return name
                }
            }
            var configuration = cluster.configuration()
            configuration.drainTimeout = .milliseconds(100)
            let tasks = (0..<20).map { cluster.task("w\($0)") }
            try await cluster.send(tasks, partition: 2)
            try await cluster.withWorker(configuration, agents: [agent("first", hangsOn: ["w10"])]) { _ in
                _ = try await cluster.results(19)
            }
            try await cluster.withWorker(configuration, agents: [agent("second", hangsOn: [])]) { _ in
                let results = try await cluster.results(20)
                #expect(results["w10"]?.output == "second")
            }
            #expect(!runs.values.contains("second w9"), "Offset 9 was committed and must not run again.")
            #expect(runs.values.contains("second w10"))
        }
    }

    @Test("the worker waits during a broker outage and loses no tasks")
    func brokerOutage() async throws {
        try await WorkerCluster.with { cluster in
            let held = HeldAgent()
            try await cluster.withWorker(cluster.configuration(concurrency: 4), agents: [held.agent]) { _ in
                try await cluster.send((0..<20).map { cluster.task("w\($0)") })
                try await eventually("four tasks run") { held.begun >= 4 }
                await cluster.stop()
                held.release()
                try await cluster.startAgain()
                let results = try await cluster.results(20, timeout: .seconds(90))
                #expect(results.values.allSatisfy { $0.output == "ok" })
            }
        }
    }

    @Test("a slot continues with a limited number of unacknowledged results")
    func unwrittenResults() async throws {
        try await WorkerCluster.with { cluster in
            let held = HeldAgent()
            // Send the tasks first, so that the worker's first poll returns all of them.
            try await cluster.send((0..<12).map { cluster.task("w\($0)") }, partition: 0)
            try await cluster.withWorker(cluster.configuration(concurrency: 1), agents: [held.agent]) { _ in
                try await eventually("one task runs") { held.begun == 1 }
                await cluster.stop()
                held.release()
                try await eventually("more have run") { held.begun >= TaskBoard.maximumUnwritten }
                // Allow time for an extra task to start, which must not happen.
                try await Task.sleep(for: .milliseconds(200))
                #expect(held.begun == TaskBoard.maximumUnwritten)
                try await cluster.startAgain()
                _ = try await cluster.results(12)
            }
        }
    }

    @Test("a worker that starts before broker and registry waits for them")
    func earlyStart() async throws {
        try await WorkerCluster.with { cluster in
            await cluster.stop()
            async let work: Void = cluster.withWorker(
                cluster.configuration(), agents: [Agent("test", description: "") { $0.input }]
            ) { _ in
                try await cluster.send([cluster.task("w", input: "made it")])
                let results = try await cluster.results(1)
                #expect(results["w"]?.output == "made it")
            }
            try await cluster.startAgain()
            try await work
        }
    }

    @Test("a long task survives a rebalance when another worker joins")
    func longTaskAndRebalance() async throws {
        try await WorkerCluster.with { cluster in
            let isReleased = Atomic(false)
            let runs = Recorder<String>()
            let agent = Agent("test", description: "") { context in
                runs.append(context.workflowID)
                while !isReleased.load(ordering: .relaxed) { try await Task.sleep(for: .milliseconds(5)) }
                return "ok"
            }
            var configuration = cluster.configuration("agent-1")
            configuration.revocationGrace = .milliseconds(50)
            // Range assignment gives partition 0 to the member whose id comes first, before and after.
            try await cluster.withWorker(configuration, agents: [agent]) { _ in
                try await cluster.send([cluster.task("long")], partition: 0)
                try await eventually("the task runs") { runs.values == ["long"] }
                try await cluster.withWorker(cluster.configuration("agent-2"), agents: [agent]) { _ in
                    isReleased.store(true, ordering: .relaxed)
                    let results = try await cluster.results(1)
                    #expect(results["long"]?.worker == "agent-1")
                }
            }
            #expect(runs.values.filter { $0 == "long" }.count <= 2)
        }
    }

    @Test("two workers share the partitions, and one takes over when the other stops")
    func rebalance() async throws {
        try await WorkerCluster.with { cluster in
            let agent = Agent("test", description: "") { context in
                try await Task.sleep(for: .milliseconds(3))
                return "ok"
            }
            try await cluster.withWorker(cluster.configuration("agent-1"), agents: [agent]) { _ in
                try await cluster.send((0..<300).map { cluster.task("a\($0)") })
                try await cluster.withWorker(cluster.configuration("agent-2"), agents: [agent]) { _ in
                    try await cluster.send((0..<300).map { cluster.task("b\($0)") })
                    let results = try await cluster.results(600)
                    #expect(Set(results.values.map(\.worker)) == ["agent-1", "agent-2"])
                }
                try await cluster.send((0..<100).map { cluster.task("c\($0)") })
                _ = try await cluster.results(700)
            }
        }
    }

    @Test("a worker is ready while it is a group member, including during a rebalance")
    func readiness() async throws {
        try await WorkerCluster.with { cluster in
            let agent = Agent("test", description: "") { $0.input }
            try await cluster.withWorker(cluster.configuration("agent-1"), agents: [agent]) { worker in
                let watch = Task {
                    while !Task.isCancelled {
                        guard worker.isReady else { return false }
                        try? await Task.sleep(for: .milliseconds(1))
                    }
                    return true
                }
                try await cluster.withWorker(cluster.configuration("agent-2"), agents: [agent]) { _ in }
                watch.cancel()
                #expect(await watch.value, "The worker must stay ready when another worker joins.")
                await cluster.stop()
                try await eventually("the session has expired") { !worker.isReady }
                try await cluster.startAgain()
                try await eventually("the worker is ready again") { worker.isReady }
            }
        }
    }

    @Test("a worker is no longer a member after a rebalance times out")
    func endlessRebalance() {
        #expect(GroupMembership.rebalancing(until: .now + .seconds(60)).isMember)
        #expect(!GroupMembership.rebalancing(until: .now).isMember)
    }

    @Test("dead letters are counted, results are not")
    func metrics() async throws {
        try await WorkerCluster.with { cluster in
            let metrics = TestMetrics()
            try await cluster.codec.register(AgentResult.self, subject: "agent-results-value")
            try await cluster.codec.register(DeadLetter.self, subject: "orchestra.dead-letters-value")
            let writer = try ResultWriter(
                cluster.configuration(), codec: cluster.codec, resultPartitions: WorkerCluster.partitionCount,
                letterPartitions: WorkerCluster.partitionCount, metrics: metrics, logger: cluster.logger)
            let counter = try metrics.expectCounter("orchestra_agent_dead_letters_total")
            let result = AgentResult(
                taskId: "w/0", workflowId: "w", agent: "test", worker: "agent-1", outcome: .failed, output: "",
                startedAt: .now, finishedAt: .now)
            let letter = DeadLetter(
                topic: "agent-tasks", partition: 0, offset: 0, code: "agentFailed", reason: "", attempts: 1,
                node: "agent-1", at: .now)
            try await writer.write(result, letter: nil)
            #expect(counter.totalValue == 0)
            try await writer.write(result, letter: letter)
            try await writer.write(letter, key: nil)
            #expect(counter.totalValue == 2)
            await writer.close()
        }
    }

    @Test("processes thousands of small tasks")
    func throughput() async throws {
        try await WorkerCluster.with { cluster in
            let count = 3000
            let input = sampleArticle
            try await cluster.withWorker(cluster.configuration(), agents: [.summarizer]) { _ in
                let started = ContinuousClock.now
                try await cluster.send((0..<count).map { cluster.task("w\($0)", agent: "summarizer", input: input) })
                let results = try await cluster.results(count)
                let seconds = started.duration(to: .now) / .seconds(1)
                print(
                    "worker: \(count) tasks of \(input.utf8.count) bytes in \(seconds) s, \(Int(Double(count) / seconds))/s"
                )
                #expect(results.values.allSatisfy { $0.outcome == .succeeded })
            }
        }
    }
}

/// An agent whose tasks block until the test releases them.
private final class HeldAgent: Sendable {
    private let state = Mutex((begun: 0, isReleased: false))

    var begun: Int { state.withLock { $0.begun } }

    var agent: Agent {
        Agent("test", description: "") { [self] _ in
            state.withLock { $0.begun += 1 }
            // Poll with a sleep, so that the task also ends if a failed test cancels the worker.
            while !state.withLock({ $0.isReleased }) { try await Task.sleep(for: .milliseconds(5)) }
            return "ok"
        }
    }

    func release() { state.withLock { $0.isReleased = true } }
}
