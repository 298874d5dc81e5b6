import DequeModule
import OrchestraCore
import OrchestraGrains
import Synchronization

#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

/// Runs the function of one workflow deterministically.
///
/// The run is the task executor of the function and of all its child tasks, so only one thread executes them at a time.
/// The run delivers the next history event only when it has no jobs left. The same events therefore lead to the same
/// steps, however the machine schedules threads, and ``ReplayValidator`` can compare those steps with the journal.
///
/// The function can be ahead of the last commit. If that transaction aborts, the run is evicted and the function is
/// replayed. See ``CachedRun``.
///
/// `@unchecked Sendable`: ``RunMailbox`` lets only one thread at a time call ``drain()``, and only that thread uses the
/// mutable properties.
final class WorkflowRun: TaskExecutor, @unchecked Sendable {
    private struct Waiter {
        var order: Int
        /// The room that the step takes in the ``RunCache``.
        var size: Int
        var continuation: UnsafeContinuation<StepCompletion, any Error>
    }

    /// The data that a run needs to begin. It has the workflow's input and its journaled steps, so it can be large.
    private struct Start {
        var body: WorkflowFunction.Body
        var validator: ReplayValidator
    }

    /// The number of consecutive errors that a function may catch without making progress.
    private static let maximumRejections = 100

    let environment: WorkflowEnvironment
    let mailbox = RunMailbox()
    let loadedValues: BlobMemoryBudget.Account
    /// The run's room in the ``RunCache``, or `nil` if it has no tenant and thus no limit.
    let reservation: RunCache.Reservation?
    /// The threads that run the function. Without them, it runs on the thread of the turn.
    private let threads: WorkflowThreads?
    let watchdog: WorkflowWatchdog
    /// The first thread that runs the function takes this value, unless an eviction has freed it before.
    private let start: Mutex<Start?>

    private var task: Task<Void, Never>?
    private var jobs: Deque<UnownedJob> = []
    private(set) var validator = ReplayValidator(recorded: [], settledEvents: 0)
    private var quota = StepQuota()
    private var queryValues = QueryValues()
    private var searchAttributes = SearchAttributes()
    private var waiters: [String: Waiter] = [:]
    /// The total size of the waiters in the ``RunCache``. A turn may read it while the run is idle.
    private(set) var pendingSize = 0
    /// The size of the values that the function has stored as blobs for its next step, in bytes.
    var offloadedBytes = 0
    /// The steps that the function has requested, and those that it has cancelled, since the last event.
    private var commands: [StepCommand] = []
    private var cancelled: [String] = []
    private var lastStep = ""
    private var result: Result<Payload, OrchestraError>?
    /// Whether the run was evicted or suspended. Nothing that the function does has an effect after that.
    private var isStopped = false
    private var hasEnded = false
    /// The number of steps that were rejected since the last event.
    private var rejections = 0
    /// The tasks whose steps were rejected too often. They are resumed when the run stops, because a task that is not
    /// resumed is never freed.
    private var parked: [UnsafeContinuation<StepCompletion, any Error>] = []
    /// The further rejections that a stopped fan-out may catch while it goes through its remaining elements.
    private var unwindingAllowance = 0
    /// The reason to suspend the workflow: an error that the function keeps catching, an unavailable blob, or a lack
    /// of memory.
    private var suspendingError: OrchestraError?
    /// The number of external jobs that have arrived since the run was stopped.
    private var externalJobsAfterStop = 0
    /// The time of the latest history event.
    private(set) var now: Timestamp
    /// The state of the function's random number generator.
    var random: UInt64

    /// Whether the grain has counted this run as slow. Only turns use this property.
    var isKnownToTakeLong = false
    /// The reason why the ``RunCache`` has refused the run's events. Only turns use this property.
    private var refusal: OrchestraError?

    /// Creates a run. The function starts with the first call of ``deliver(_:)``.
    ///
    /// `seed` varies the random numbers between executions of the same workflow. `loadedValues` is the account that has
    /// counted the input, if there is one.
    init(
        _ body: @escaping WorkflowFunction.Body, environment: WorkflowEnvironment, startedAt: Timestamp,
        validator: ReplayValidator, seed: Int = 0, threads: WorkflowThreads?, watchdog: WorkflowWatchdog = .realTime,
        loadedValues: BlobMemoryBudget.Account? = nil, reservation: RunCache.Reservation? = nil
    ) {
        start = Mutex(Start(body: body, validator: validator))
        self.environment = environment
        self.threads = threads
        self.watchdog = watchdog
        self.reservation = reservation
        self.loadedValues =
            loadedValues
            ?? BlobMemoryBudget.Account(
                in: environment.blobs.memory, tenant: Tenant(owning: environment.id), caller: environment.caller)
        now = startedAt
        random = fnv1a64(environment.id.utf8, seed: UInt64(truncatingIfNeeded: seed))
    }

    // MARK: Called from a turn

    /// Queues history events for the function, which may continue immediately on another thread.
    ///
    /// If the ``RunCache`` has no room for them, the run is evicted, and ``settle(limit:bytes:)`` reports the reason.
    func deliver(_ events: [HistoryEvent]) {
        guard refusal == nil else { return }
        do {
            try reservation?.addResults(bytes: events.reduce(0) { $0 + ($1.completion?.decodedSize ?? 0) })
        } catch {
            refusal = error
            return evict()
        }
        if mailbox.add(events) { threads?.add(self) }
    }

    /// Waits until the function needs another event or has taken too long, and collects its new steps.
    ///
    /// - Parameters:
    ///   - limit: The maximum number of steps to collect.
    ///   - bytes: The maximum total size of their inputs. The last step may exceed it.
    func settle(limit: Int, bytes: Int) async -> RunProgress {
        if let refusal {
            return RunProgress(
                commands: [], hasMore: false, state: .suspended(refusal), hasThread: false, metadata: RunMetadata())
        }
        if threads != nil {
            await mailbox.waitUntilIdle()
        } else if mailbox.isScheduled {
            drain()
        }
        return mailbox.collect(limit: limit, bytes: bytes)
    }

    /// Stops the function and discards whatever it still does.
    func evict() {
        guard !mailbox.hasEnded else { return }
        let needsThread = mailbox.evict()
        // The wait for a thread can be long, and the workflow may queue another run in the meantime.
        if start.withLock({ $0.take() }) != nil { releaseMemory() }
        guard needsThread else { return }
        guard let threads else { return drain() }
        // Without a tenant, turns share the pool, and must not wait for the many evictions after a handoff.
        if reservation == nil { threads.add(self) } else { threads.add(evicted: self) }
    }

    // MARK: Executing jobs

    /// The thread-local key for the run that a thread is draining. `pthread_self()` cannot be used instead: it is
    /// declared `const`, so optimized code caches its result across an `await`.
    private static let currentRun: pthread_key_t = {
        var key = pthread_key_t()
        pthread_key_create(&key, nil)
        return key
    }()

    private var isCurrent: Bool {
        pthread_getspecific(WorkflowRun.currentRun)
            == UnsafeMutableRawPointer(Unmanaged.passUnretained(self).toOpaque())
    }

    func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        guard !isCurrent else { return jobs.append(job) }
        if mailbox.add(externalJob: job) { threads?.add(self) }
    }

    /// Runs the function until it needs an event that has not arrived.
    func drain() {
        let outer = pthread_getspecific(WorkflowRun.currentRun)
        pthread_setspecific(WorkflowRun.currentRun, Unmanaged.passUnretained(self).toOpaque())
        defer { pthread_setspecific(WorkflowRun.currentRun, outer) }
        // A run that was evicted while it waited for a thread never starts.
        if let start = start.withLock({ $0.take() }) {
            validator = start.validator
            task = Task(executorPreference: self) { [body = start.body] in
                do {
                    self.result = .success(try await body(WorkflowContext(run: self)))
                } catch {
                    self.result = .failure(WorkflowRun.failure(error))
                }
            }
        }
        repeat {
            while let job = jobs.popFirst() { job.runSynchronously(on: asUnownedTaskExecutor()) }
        } while didRunOutOfJobs()
    }

    private static func failure(_ error: any Error) -> OrchestraError {
        error as? OrchestraError ?? OrchestraError(.type(type(of: error)), "\(error)")
    }

    /// Validates and submits the new steps, and delivers the next event.
    ///
    /// - Returns: `false` if the thread has been released. It must not touch the run after that.
    private func didRunOutOfJobs() -> Bool {
        guard !isStopped, !hasEnded else {
            submit([])
            return keepsThread()
        }
        let new: [StepCommand]
        do throws(OrchestraError) {
            if let suspendingError { throw suspendingError }
            new = try validator.validate(exchange(&commands, with: []), result: result)
        } catch {
            stop(in: .suspended(error))
            return true
        }
        let event = result == nil ? mailbox.nextEvent(after: lastStep) : nil
        submit(new)
        guard let event else { return keepsThread() }
        apply(event)
        return true
    }

    private func submit(_ new: [StepCommand]) {
        guard !new.isEmpty || !cancelled.isEmpty else { return }
        mailbox.submit(new, cancelling: exchange(&cancelled, with: []), lastStep: lastStep)
    }

    private func keepsThread() -> Bool {
        if !isStopped, !hasEnded, let result {
            task = nil
            releaseMemory()
            hasEnded = true
            mailbox.end(with: result)
        }
        let isActive = !isStopped && !hasEnded
        let hasPendingSteps = !waiters.isEmpty
        guard let interruption = mailbox.releaseThread(isActive: isActive, hasPendingSteps: hasPendingSteps) else {
            return false
        }
        if interruption.isEvicted {
            stop(in: .waiting)
        } else if isActive, !hasPendingSteps || !interruption.externalJobs.isEmpty {
            // Cancelling the task would turn a loop around `try? await Task.sleep` into a busy loop.
            stop(in: .suspended(awaitedNonStep), cancelsTask: false)
        }
        // Such a loop never ends, so a stopped run eventually drops its jobs.
        if isStopped { externalJobsAfterStop += interruption.externalJobs.count }
        if externalJobsAfterStop <= WorkflowRun.maximumRejections { jobs += interruption.externalJobs }
        return true
    }

    private var awaitedNonStep: OrchestraError {
        let place = lastStep.isEmpty ? "before its first step" : "after step \"\(lastStep)\""
        return OrchestraError(
            .nondeterministicWorkflow,
            "Nondeterministic workflow: the function awaited something other than a step \(place).",
            nextStep: "Use context.sleep instead of Task.sleep, and move other asynchronous work into an activity.")
    }

    private func apply(_ event: HistoryEvent) {
        validator.didDeliverEvent()
        now = event.time
        rejections = 0
        switch event {
        case .completion(let completion):
            quota.add(completion)
            // A step that the function has cancelled has no waiter. Its result is ignored, in every replay too.
            removeWaiter(named: completion.step)?.continuation.resume(returning: completion)
        case .cancellation:
            // The Swift task is not cancelled, so that a `catch` block can run steps to compensate.
            cancelled += waiters.keys
            failPendingSteps(with: CancellationError())
        case .interruption:
            cancelled += waiters.keys
            failPendingSteps(with: StepInterrupted())
        }
    }

    private func removeWaiter(named name: String) -> Waiter? {
        let waiter = waiters.removeValue(forKey: name)
        pendingSize -= waiter?.size ?? 0
        return waiter
    }

    private func failPendingSteps(with error: any Error) {
        pendingSize = 0
        for waiter in exchange(&waiters, with: [:]).values.sorted(by: { $0.order < $1.order }) {
            waiter.continuation.resume(throwing: error)
        }
    }

    private func stop(in state: RunState, cancelsTask: Bool = true) {
        isStopped = true
        rejections = 0
        if waiters.count + parked.count > RunCache.smallRun {
            unwindingAllowance = StepQuota.maximumSteps + parked.count
        }
        commands = []
        cancelled = []
        validator.discard()
        releaseMemory()
        mailbox.stop(in: state)
        failPendingSteps(with: RunEvicted())
        for continuation in exchange(&parked, with: []) { continuation.resume(throwing: RunEvicted()) }
        if cancelsTask { task?.cancel() }
    }

    private func releaseMemory() {
        loadedValues.close()
        reservation?.close()
    }

    // MARK: Used by the function

    /// Whether the function's log messages are dropped.
    var isSilent: Bool { validator.isReplaying || isUnwinding }

    /// Whether the function is handling errors that it will not see in a replay.
    private var isUnwinding: Bool { isStopped || suspendingError != nil }

    /// Throws ``RunEvicted`` if nothing that the function does has an effect anymore.
    func checkEviction() throws {
        if isCurrent, isUnwinding { throw RunEvicted() }
    }

    /// Makes room for the steps of child tasks before they are created, so that a refused fan-out costs little.
    ///
    /// - Throws: ``RunEvicted`` if the run is refused.
    func reserveRoom(forTasks count: Int) throws {
        guard isCurrent, !isUnwinding, count > RunCache.smallRun else { return }
        if reservation?.grow(to: pendingSize + count) == false { throw suspend(for: RunCache.fullError) }
    }

    func updateMetadata(_ change: (inout RunMetadata) -> Void) {
        if isCurrent, !isUnwinding { mailbox.updateMetadata(change) }
    }

    /// Stores a value that callers can query.
    ///
    /// - Throws: ``OrchestraError`` with `tooLarge` if the values would exceed their limit.
    func setQueryValue(_ json: String, for name: String) throws(OrchestraError) {
        guard isCurrent else { return }
        try queryValues.set(json, for: name)
        // The state already has the values of the replayed part, and callers must not see older ones.
        if !validator.isReplaying { updateMetadata { $0.queryValues = queryValues.values } }
    }

    /// Sets or removes a value by which lists find the workflow.
    func setSearchAttribute(_ value: String?, for name: String) throws(OrchestraError) {
        guard isCurrent else { return }
        try searchAttributes.set(value, for: name)
        if !validator.isReplaying { updateMetadata { $0.searchAttributes = searchAttributes.values } }
    }

    /// Moves a value to or from the blob store.
    ///
    /// The function never sees a failure of the store, because it would not recur in a replay. The workflow is
    /// suspended and retried instead.
    ///
    /// - Throws: `tooLarge` for a value that exceeds the limit of a blob or of a run, or ``RunEvicted`` after any
    ///   other failure.
    func transfer(
        for key: String, _ body: @escaping @Sendable (TenantBlobs) async throws(OrchestraError) -> String
    ) throws -> String {
        guard isCurrent, !isUnwinding else { throw RunEvicted() }
        mailbox.setTransferring(true)
        defer { mailbox.setTransferring(false) }
        // The transfer calls grains, whose turns cannot start until the turn that waits for this function has ended.
        if watchdog == .disabled { mailbox.markLate(hasThread: true) }
        // A function without threads of its own may be blocking one of the tenant's.
        let executor = threads == nil ? nil : TenantExecutor.ifNeeded(for: Tenant(owning: key))
        switch environment.blobs.transfer(for: key, on: executor, body) {
        case .success(let text): return text
        case .failure(let error) where error.code == .tooLarge: throw error
        case .failure(let error): throw suspend(for: error)
        }
    }

    /// Suspends the workflow when the function next waits, and returns the error that unwinds the function.
    func suspend(for error: OrchestraError) -> RunEvicted {
        suspendingError = suspendingError ?? error
        return RunEvicted()
    }

    /// Requests a step and returns its completion, even if the step has failed.
    @concurrent func completion(of command: StepCommand) async throws -> StepCompletion {
        let name = command.request.name
        return try await withTaskCancellationHandler {
            try await withUnsafeThrowingContinuation { (continuation: UnsafeContinuation<StepCompletion, any Error>) in
                let size = isCurrent ? takeSize(of: command.request) : 1
                if let error = rejection(of: name) { return reject(with: error, continuation) }
                var command = command
                command.request.after = validator.eventCount
                quota.add(command.request)
                // A run with few steps is never refused for the size of their inputs.
                let needed = waiters.count < RunCache.smallRun ? waiters.count + 1 : pendingSize + size
                if reservation?.grow(to: needed) == false {
                    return continuation.resume(throwing: suspend(for: RunCache.fullError))
                }
                commands.append(command)
                lastStep = name
                pendingSize += size
                waiters[name] = Waiter(order: quota.stepCount, size: size, continuation: continuation)
            }
        } onCancel: {
            if isCurrent, let waiter = removeWaiter(named: name) {
                cancelled.append(name)
                waiter.continuation.resume(throwing: CancellationError())
            }
        }
    }

    /// Returns the room that a step takes in the cache. The function still has the input while it awaits the step.
    private func takeSize(of request: StepRequest) -> Int {
        1 + ((request.input?.utf8.count ?? 0) + exchange(&offloadedBytes, with: 0)) / RunCache.bytesPerStep
    }

    private func rejection(of name: String) -> (any Error)? {
        guard isCurrent else {
            return OrchestraError(
                .invalidArgument, "The step \"\(name)\" was requested outside of the workflow's function.",
                nextStep: "Use `async let` or a task group instead of `Task { }`, which outlives the function.")
        }
        guard !isStopped else { return RunEvicted() }
        if Task.isCancelled { return CancellationError() }
        return quota.violation(by: name, pending: waiters.keys, isRecorded: validator.isRecorded(name))
    }

    /// Throws an error into the function. A function that keeps catching errors is stopped. If it still continues, it
    /// is eventually not resumed, so that it cannot occupy a core forever.
    private func reject(with error: any Error, _ continuation: UnsafeContinuation<StepCompletion, any Error>) {
        if isCurrent {
            rejections += 1
            // Each child task may legitimately receive one error.
            guard rejections <= WorkflowRun.maximumRejections + quota.stepCount + unwindingAllowance else {
                if !isUnwinding { suspendingError = WorkflowRun.failure(error) }
                if !isStopped { parked.append(continuation) }
                return
            }
        }
        continuation.resume(throwing: error)
    }
}

/// The error that unwinds the function of an evicted run. It is not a `CancellationError`, because the function must
/// not compensate.
struct RunEvicted: Error, CustomStringConvertible {
    var description: String { "This run of the workflow was evicted from memory. It continues by replay." }
}

/// The error that the pending steps of a conversation throw when a new message interrupts it.
package struct StepInterrupted: Error {}

extension OrchestraError.Code {
    /// The code with which a run stops if the silo has no memory for it. The run must not wait, because it would keep
    /// its thread and the memory that it already has. It is dropped and replayed later instead.
    static let memoryExhausted = OrchestraError.Code(rawValue: "memoryExhausted")
}
