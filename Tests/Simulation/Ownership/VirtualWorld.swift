import OrchestraCore
import OrchestraMembership
import OrchestraSilo
import Synchronization

/// A virtual clock and scheduler. Time advances only when no job is ready to run.
///
/// The simulation runs real silos with their real tasks. Each silo's tasks run on a ``VirtualHost``, which is a task
/// executor and provides their clock. One thread runs everything in an order that the seed determines, so a run is
/// reproducible from its seed.
///
/// A world is confined to the thread that runs it, which is why the simulation's classes can be `@unchecked Sendable`.
final class VirtualWorld: @unchecked Sendable {
    /// The current time, in microseconds.
    private(set) var time: Int64 = 0
    var random: SeededGenerator
    /// Receives one line for each event.
    var trace: ((String) -> Void)?
    private(set) var jobCount = 0
    private(set) var traceHash: UInt64 = 0
    private var agenda = Agenda()
    private var active: [VirtualHost] = []
    private let thread = ThreadIdentity()
    /// The number of jobs after which a run is considered to be in an infinite loop.
    private static let jobLimit = 2_000_000

    init(seed: UInt64) { random = SeededGenerator(seed: mixed(seed) ^ 0x0411) }

    func log(_ text: @autoclosure () -> String) {
        guard let trace else { return }
        trace("\(Double(time) / 1_000_000) \(text())")
    }

    /// Mixes a value into the trace hash, which must be the same in every run of a seed.
    func mark(_ value: UInt64) { traceHash = mixed(traceHash ^ value ^ UInt64(bitPattern: time) << 20) }

    func after(_ delay: Int64, _ body: @escaping () -> Void) { agenda.plan(at: time + max(delay, 0), body) }

    /// Returns a random duration between two bounds, in microseconds.
    func between(_ low: Int64, _ high: Int64) -> Int64 { low + Int64(random.below(Int(high - low + 1))) }

    func happens(_ probability: Double) -> Bool { probability > 0 && random.fraction() < probability }

    /// Runs until the condition holds or the time reaches `end`. The condition is checked between events.
    ///
    /// - Returns: Whether the condition holds.
    @discardableResult
    func run(until end: Int64, stopWhen condition: (() -> Bool)? = nil) -> Bool {
        settle()
        var lastCheck = time
        while let next = agenda.nextTime, next <= end, jobCount < Self.jobLimit {
            // Checking the condition is expensive, so limit how often it runs.
            if let condition, next - lastCheck >= 50_000 {
                lastCheck = next
                if condition() { return true }
            }
            guard let (time, body) = agenda.next() else { break }
            self.time = time
            body()
            settle()
        }
        time = max(time, end)
        return condition?() ?? false
    }

    var isEndless: Bool { jobCount >= Self.jobLimit }

    fileprivate func activate(_ host: VirtualHost) {
        precondition(thread.isCurrent, "A job was enqueued from outside the simulation's thread.")
        active.append(host)
    }

    fileprivate func deactivate(_ host: VirtualHost) { active.removeAll { $0 === host } }

    /// Runs jobs until every task is suspended.
    private func settle() {
        while !active.isEmpty, jobCount < Self.jobLimit {
            let host = active[random.below(active.count)]
            jobCount += 1
            // Real threads do not run jobs in exactly the order in which they were enqueued.
            host.runOne(random.below(3))
        }
    }
}

/// A simulated process and its machine, which provide a task executor and a clock.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class VirtualHost: TaskExecutor, @unchecked Sendable {
    let name: String
    let world: VirtualWorld
    /// The rate at which the host's clock gains time, in microseconds per second.
    let drift: Int64
    private let start: Int64
    private var ready: [(job: UnownedJob, silo: SiloExecutor?)] = []
    private var sleepers: [UInt64: CheckedContinuation<Void, any Error>] = [:]
    private var lastSleeper: UInt64 = 0
    /// Whether the world has this host in its list of hosts with runnable jobs.
    private var isActive = false
    /// Whether the current job would run outside the silo's executor in production.
    private var isOffExecutor = false
    private(set) var isPaused = false
    /// Whether the process has exited. Its remaining tasks have no effect.
    private(set) var isDead = false
    var isCutFromKafka = false

    init(_ name: String, in world: VirtualWorld, drift: Int64 = 0) {
        self.name = name
        self.world = world
        self.drift = drift
        start = world.time
    }

    // MARK: Tasks

    /// The serial executor of a host's silo. The world can inspect the silo between two jobs.
    final class SiloExecutor: SerialExecutor {
        private let host: VirtualHost

        init(_ host: VirtualHost) { self.host = host }

        func enqueue(_ job: consuming ExecutorJob) {
            host.ready.append((UnownedJob(job), self))
            host.activateIfNeeded()
        }

        func checkIsolated() { precondition(!host.isOffExecutor, "\(host.name) was accessed outside its executor.") }
    }

    func enqueue(_ job: consuming ExecutorJob) {
        ready.append((UnownedJob(job), nil))
        activateIfNeeded()
    }

    fileprivate func runOne(_ choice: Int) {
        let (job, silo) = ready.remove(at: min(choice, ready.count - 1))
        if let silo {
            job.runSynchronously(isolatedTo: silo.asUnownedSerialExecutor(), taskExecutor: asUnownedTaskExecutor())
        } else {
            isOffExecutor = true
            job.runSynchronously(on: asUnownedTaskExecutor())
            isOffExecutor = false
        }
        if ready.isEmpty { deactivate() }
    }

    private func activateIfNeeded() {
        guard !isActive, !isPaused, !ready.isEmpty else { return }
        isActive = true
        world.activate(self)
    }

    private func deactivate() {
        isActive = false
        world.deactivate(self)
    }

    func pause() {
        isPaused = true
        deactivate()
    }

    func resume() {
        isPaused = false
        activateIfNeeded()
    }

    /// Kills the process. Its tasks run to completion, but they cannot reach other hosts or sleep.
    func die() {
        isDead = true
        resume()
        let waiting = sleepers.sorted { $0.key < $1.key }
        sleepers = [:]
        for (_, continuation) in waiting { continuation.resume(throwing: CancellationError()) }
    }

    // MARK: Time

    /// An arbitrary origin for the simulated instants.
    private static let origin = ContinuousClock.now

    var now: ContinuousClock.Instant {
        let local = world.time + (world.time - start) * drift / 1_000_000
        return VirtualHost.origin + .microseconds(local)
    }

    var clocks: Clocks {
        Clocks(
            wall: { Timestamp(millisecondsSinceEpoch: 1_700_000_000_000 + self.world.time / 1_000) },
            monotonic: { self.now }, sleep: { try await self.sleep($0) })
    }

    func sleep(_ duration: Duration) async throws {
        let microseconds = Int64(Double(duration.microseconds) / (1 + Double(drift) / 1_000_000)) + 1
        lastSleeper += 1
        let sleeper = lastSleeper
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { (continuation: CheckedContinuation<Void, any Error>) in
                guard !Task.isCancelled, !isDead else { return continuation.resume(throwing: CancellationError()) }
                sleepers[sleeper] = continuation
                world.after(microseconds) { self.sleepers.removeValue(forKey: sleeper)?.resume() }
            }
        } onCancel: {
            sleepers.removeValue(forKey: sleeper)?.resume(throwing: CancellationError())
        }
    }
}
