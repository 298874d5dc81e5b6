import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests that a silo ticks only when a deadline is due or a tick is requested.
@Suite(.timeLimit(.minutes(5))) struct TimeKeepingTests {
    private static let start = ContinuousClock.now
    private let tick = Duration.milliseconds(20)

    private func at(_ milliseconds: Int) -> ContinuousClock.Instant {
        TimeKeepingTests.start + .milliseconds(milliseconds)
    }

    private func reconciles(_ plan: inout TimePlan, at milliseconds: Int, isWanted: Bool = false) -> Bool {
        plan.reconciles(at: at(milliseconds), isWanted: isWanted)
    }

    // MARK: The plan

    @Test func idleSiloRarelyReconciles() {
        var plan = TimePlan(tick: tick)
        #expect(reconciles(&plan, at: 0), "the first tick always reconciles")
        #expect(plan.delay(at: at(0), due: nil) == TimePlan.maximumDelay)
        #expect(!reconciles(&plan, at: 1_999))
        #expect(reconciles(&plan, at: 2_000))
    }

    @Test func sleepsUntilDueTimeButAtLeastOneTick() {
        var plan = TimePlan(tick: tick)
        _ = plan.reconciles(at: at(0), isWanted: false)
        #expect(plan.delay(at: at(0), due: at(700)) == .milliseconds(700))
        #expect(plan.delay(at: at(0), due: at(5)) == tick)
        #expect(plan.delay(at: at(100), due: at(40)) == tick, "an overdue deadline also waits one tick")
    }

    @Test func reconciliationIsRateLimited() {
        var plan = TimePlan(tick: tick)
        #expect(reconciles(&plan, at: 0, isWanted: true))
        #expect(!reconciles(&plan, at: 30, isWanted: true))
        #expect(plan.delay(at: at(30), due: nil) == .milliseconds(70))
        #expect(!reconciles(&plan, at: 99))
        #expect(reconciles(&plan, at: 100), "the earlier request is still pending")
        #expect(plan.delay(at: at(100), due: nil) == TimePlan.maximumDelay)
    }

    // MARK: Clock skew

    private let wall = Timestamp(millisecondsSinceEpoch: 1_000_000)

    private func moment(_ seconds: Int) -> Now {
        Now(instant: at(seconds * 1_000), wall: wall + .seconds(seconds))
    }

    /// Creates a partition that was last written by a silo whose clock was ahead.
    private func partition(ahead lead: Duration) -> Partition {
        var partition = Partition(0, knownTypes: [], limits: GrainLimits())
        partition.isServing = true
        partition.state.restore(
            .progress(PartitionProgress(sequence: 1, nextOffsets: [:], lastTime: wall + lead)))
        return partition
    }

    @Test func aClockThatIsBehindCatchesUp() {
        var partition = partition(ahead: .seconds(60))
        let times = [0, 10, 119, 120, 121].map { partition.state.time(at: moment($0)).duration(since: wall) }
        #expect(times == [.seconds(60), .seconds(65), .milliseconds(119_500), .seconds(120), .seconds(121)])
    }

    @Test func largeClockSkewIsReportedOnce() {
        var partition = partition(ahead: .seconds(300))
        let leads = [0, 10, 590, 600].map { partition.tick(at: moment($0), isOverBudget: false).lead }
        #expect(leads == [.seconds(300), nil, nil, nil])
        var usual = self.partition(ahead: .seconds(5))
        let lead = usual.tick(at: moment(0), isOverBudget: false).lead
        #expect(lead == nil)
    }

    // MARK: Requesting ticks

    @Test func tickRequestEndsWait() async throws {
        let time = TimeKeeper()
        #expect(await !time.begin())
        async let isAsked = time.wait(.seconds(3_600))
        await time.requestTick()
        #expect(try await isAsked)
        #expect(await !time.begin())
        #expect(try await !time.wait(.milliseconds(1)))
        await time.requestReconcile()
        #expect(try await time.wait(.seconds(3_600)), "a request made before the wait also counts")
        #expect(await time.begin())
        #expect(await !time.begin())
    }

    /// The clock of a killed silo in the simulation throws, although the task that runs the ticks is not cancelled.
    @Test func waitEndsWithTheErrorOfTheClock() async {
        var clocks = Clocks.system
        clocks.sleep = { _ in throw CancellationError() }
        await #expect(throws: CancellationError.self) {
            try await AsyncNotification().wait(atMost: .hours(1), clocks)
        }
    }

    // MARK: Leases and memory limits

    @Test func waitingForLeaseRequestsTick() async throws {
        let time = TimeKeeper()
        let clock = TestClock()
        let lease = ServingLease(clocks: clock.clocks, time: time)
        let isAwaited = await lease.tick()
        #expect(!isAwaited)
        async let isHeld = await lease.waitUntilHeld(deadline: clock.monotonic + .seconds(60))
        #expect(try await time.wait(.seconds(10)))
        try await eventually("the caller waits for the lease") { await lease.waitingCount == 1 }
        clock.advance(.seconds(61))
        let wasAwaited = await lease.tick()
        #expect(wasAwaited)
        #expect(await !isHeld)
    }

    @Test func detectsCrossingMemoryLimit() {
        var partition = partition(ahead: .zero)
        let crossings = [false, true, true, false].map {
            partition.tick(at: moment(0), isOverBudget: $0).hasCrossedBudget
        }
        #expect(crossings == [false, true, false, true])
    }

    // MARK: Silos

    @Test func anIdleSiloDoesNotTick() async throws {
        let pauses = Locked(0)
        let silo = try Silo.inMemory(MemoryLog()) { configuration in
            configuration.heartbeatInterval = .milliseconds(200)
            configuration.clocks.sleep = { pause in
                pauses.use { $0 += 1 }
                // Sleep on the system clock.
                try await Task.sleep(for: pause)
            }
        }
        try await silo.serve {
            await silo.waitUntilReady()
            let before = pauses.value
            let start = ContinuousClock.now
            try await eventually("three seconds have passed") { ContinuousClock.now - start > .seconds(3) }
            // Constant ticking would sleep 150 times. Each of the 15 heartbeats causes one sleep of its own and two in
            // the time keeper.
            #expect(pauses.value - before < 80)
        }
    }

    /// The silo reacts to heartbeats and lifecycle changes even if the time keeper's long sleeps never finish.
    @Test func siloMakesProgressWithoutPeriodicTicks() async throws {
        let silo = try Silo.inMemory(MemoryLog()) { configuration in
            configuration.heartbeatInterval = .milliseconds(200)
            configuration.clocks.sleep = { pause in
                try await Task.sleep(for: pause > .seconds(1) ? .seconds(3_600) : pause)
            }
        }
        try await silo.serve {
            try await eventually("the silo is ready") { await silo.isReady }
            let counter = try OrchestraClient(handler: silo).grain(Counter.self, key: "a")
            let late = await code { _ = try await counter.query(Total(), timeout: .milliseconds(300), newerThan: 0) }
            #expect(late == .deadlineExceeded)
        }
    }
}
