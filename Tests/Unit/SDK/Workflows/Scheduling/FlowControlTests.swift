import OrchestraTesting
import Testing

@Suite(.timeLimit(.minutes(5))) struct FlowControlTests {
    /// Sleeps for a minute, and returns the time at which it started.
    struct Job: Workflow {
        var limits: FlowControl?
        var fails = false

        var scheduling: Scheduling { Scheduling(flowControl: limits) }

        func run(_ context: WorkflowContext) async throws -> Timestamp {
            let start = context.now
            try await context.sleep(for: .seconds(60), step: "work")
            if fails { throw OrchestraError(.conflict, "The job has failed.") }
            return start
        }
    }

    private func start(_ count: Int, limits: FlowControl, client: OrchestraClient, prefix: String = "j")
        async throws -> [WorkflowHandle<Job>]
    {
        var jobs: [WorkflowHandle<Job>] = []
        for number in 0..<count { jobs.append(try await client.start(Job(limits: limits), id: "\(prefix)\(number)")) }
        return jobs
    }

    private func startTimes(_ jobs: [WorkflowHandle<Job>], since origin: Timestamp) async throws -> [Int] {
        var times: [Int] = []
        for job in jobs { times.append(Int(try await job.result().duration(since: origin) / .seconds(1))) }
        return times
    }

    @Test func concurrencyIsLimitedPerKeyAndTenant() async throws {
        let cluster = try await TestCluster(Application(workflows: [Job.self]))
        let origin = cluster.now
        let limits = FlowControl(key: "a", concurrency: 2)
        var jobs = try await start(5, limits: limits, client: cluster.client)
        jobs += try await start(1, limits: FlowControl(key: "b", concurrency: 2), client: cluster.client, prefix: "b")
        let acme = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
        jobs += try await start(1, limits: limits, client: acme)
        try await cluster.advance(by: .zero)
        let queue = try #require(await cluster.client.flowControlQueue(of: "Job", key: "a"))
        #expect((queue.running, queue.waiting, queue.waitingCount) == (["j0", "j1"], ["j2", "j3", "j4"], 3))
        #expect(try await acme.flowControlQueues().queues.map(\.running) == [["~acme~j0"]])
        try await cluster.restart(with: Application(workflows: [Job.self]))
        #expect(try await startTimes(jobs, since: origin) == [0, 0, 60, 60, 120, 0, 0])
        try await cluster.advance(by: .zero)
        #expect(try await cluster.client.flowControlQueues().queues.isEmpty)
    }

    @Test func everyEndReleasesThePermit() async throws {
        let cluster = try await TestCluster(Application(workflows: [Job.self]))
        let origin = cluster.now
        let limits = FlowControl(concurrency: 1)
        let failing = try await cluster.client.start(Job(limits: limits, fails: true))
        let jobs = try await start(4, limits: limits, client: cluster.client)
        try await jobs[1].cancel()
        try await cluster.advance(by: .seconds(70))
        #expect(try await cluster.client.flowControlQueue(of: "Job", key: "")?.waiting == ["j2", "j3"])
        try await jobs[0].cancel()
        try await cluster.advance(by: .seconds(10))
        // A reset workflow waits for a new permit, behind the others.
        try await jobs[2].reset(to: "work")
        #expect(try await startTimes([jobs[3], jobs[2]], since: origin) == [80, 140])
        #expect(try await failing.status().status == .failed)
        try await cluster.advance(by: .zero)
        #expect(try await cluster.client.flowControlQueues().queues.isEmpty)
        #expect(try cluster.deadLetters.isEmpty)
    }

    @Test func rateLimitUsesASlidingWindow() async throws {
        let cluster = try await TestCluster(Application(workflows: [Job.self]))
        let origin = cluster.now
        let limits = FlowControl(rate: .init(2, per: .seconds(10)))
        var jobs = try await start(1, limits: limits, client: cluster.client, prefix: "first")
        try await cluster.advance(by: .seconds(7))
        jobs += try await start(4, limits: limits, client: cluster.client)
        #expect(try await startTimes(jobs, since: origin) == [0, 7, 10, 17, 20])
    }

    @Test func debounceRunsOnlyTheLastWorkflow() async throws {
        let cluster = try await TestCluster(Application(workflows: [Job.self]))
        let origin = cluster.now
        let limits = FlowControl(debounce: .seconds(10))
        let replaced = try await start(2, limits: limits, client: cluster.client, prefix: "early")
        try await cluster.advance(by: .seconds(9))
        #expect(try await startTimes(start(1, limits: limits, client: cluster.client), since: origin) == [19])
        for job in replaced { #expect(try await job.status().status == .cancelled) }
    }

    @Test(arguments: [
        FlowControl(concurrency: 0), FlowControl(rate: .init(1, per: .zero)), FlowControl(debounce: .zero),
    ])
    func invalidLimitsFailTheWorkflow(_ limits: FlowControl) async throws {
        let cluster = try await TestCluster(Application(workflows: [Job.self]))
        let job = try await cluster.client.start(Job(limits: limits))
        #expect(try await job.status().errorCode == .invalidArgument)
    }

    struct LimitedJob: Workflow {
        static let name = "Job"
        var scheduling: Scheduling { Scheduling(flowControl: FlowControl(concurrency: 1)) }
        func run(_ context: WorkflowContext) async throws -> Timestamp { try await Job().run(context) }
    }

    @Test func aDeploymentCanAddAndRemoveFlowControl() async throws {
        let cluster = try await TestCluster(Application(workflows: [Job.self]))
        let origin = cluster.now
        var jobs = [try await cluster.client.start(Job())]
        try await cluster.restart(with: Application(workflows: [LimitedJob.self]))
        jobs += [try await cluster.client.start(Job()), try await cluster.client.start(Job())]
        try await cluster.advance(by: .seconds(61))
        try await cluster.restart(with: Application(workflows: [Job.self]))
        #expect(try await startTimes(jobs, since: origin) == [0, 0, 60])
    }

    static let echo = Activity("echo") { (text: String, _) in text }

    struct Family: Workflow {
        var depth: Int

        var scheduling: Scheduling { depth == 0 ? Scheduling(priority: .low, fairnessKey: "ada") : Scheduling() }

        func run(_ context: WorkflowContext) async throws -> String {
            if depth == 0 { _ = try await context.executeChildWorkflow(Family(depth: 1), step: "child") }
            if depth == 1 { try await context.startChildWorkflow(Family(depth: 2), step: "detached") }
            return try await context.executeActivity(FlowControlTests.echo, "", step: "echo")
        }
    }

    @Test func childrenInheritPriorityAndFairnessKey() async throws {
        let cluster = try await TestCluster(Application(workflows: [Family.self], activities: [FlowControlTests.echo]))
        _ = try await cluster.client.start(Family(depth: 0)).result()
        try await cluster.advance(by: .zero)
        let tasks = try cluster.events(of: .agentTasks).map { "\($0.priority) \($0.fairnessKey)" }
        #expect(tasks == ["-1 ada", "-1 ada", "-1 ada"])
    }

    @Test func callersCannotSetTheProgressOfASchedule() async throws {
        let cluster = try await TestCluster(Application(workflows: [Slow.self]))
        let json = #"{"workflow": "Slow", "cron": "* * * * *", "lastWorkflow": "secret"}"#
        let schedule = try MessageCoding.decode(Schedule.self, from: Bytes(json.utf8))
        let error = await #expect(throws: OrchestraError.self) { try await cluster.client.start(schedule) }
        #expect(error?.code == .invalidArgument)
    }

    struct Slow: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            try await context.sleep(for: .seconds(150), step: "work")
            return ""
        }
    }

    @Test(arguments: [(Schedule.Overlap.allow, 10, 3), (.skip, 4, 1), (.queue, 4, 1)])
    func overlapPolicy(_ overlap: Schedule.Overlap, started: Int, running: Int) async throws {
        let cluster = try await TestCluster(Application(workflows: [Slow.self]))
        try await cluster.advance(by: .milliseconds(61_000 - cluster.now.millisecondsSinceEpoch % 60_000))
        try await cluster.client.start(Schedule(Slow(), cron: "* * * * *", overlap: overlap))
        try await cluster.advance(by: .seconds(600))
        let all = try await cluster.client.workflows(matching: WorkflowFilter(name: "Slow")).workflows
        #expect((all.count, all.count { !$0.isFinished }) == (started, running))
    }
}
