internal import DequeModule
internal import Dispatch
internal import Foundation
internal import Logging
internal import OrchestraCRdKafka
internal import OrchestraCore
internal import Synchronization

/// A librdkafka client and its dedicated thread.
///
/// The thread waits in `rd_kafka_poll` without a timeout. librdkafka wakes it for each callback, and ``run(_:)`` wakes
/// it for each job. As a result, callbacks are served immediately, blocking calls never occupy a thread of Swift's
/// cooperative pool, and an idle client uses no CPU.
///
/// After ``close(finally:)``, the client rejects new jobs and calls, and lets those in progress finish. It then runs
/// the final job and destroys the librdkafka client.
final class ClientHandle: Sendable {
    /// A closure that runs on the client's thread and may block.
    typealias Job = @Sendable (OpaquePointer) -> Void

    private struct State {
        var jobs: Deque<Job> = []
        var alarm: (at: ContinuousClock.Instant, job: Job)?
        var isClosing = false
        var isDestroyed = false
        var users = 0
        var finalJob: Job?
        var closers: [CheckedContinuation<Void, Never>] = []
    }

    private enum Step {
        case run(Job)
        case wait(milliseconds: Int32)
        case finish(Job?)
    }

    // librdkafka synchronizes access to these pointers. They are destroyed only after `State.users` has dropped to 0.
    private nonisolated(unsafe) let raw: OpaquePointer
    private nonisolated(unsafe) let mainQueue: OpaquePointer
    private let state = Mutex(State())
    private let lastUserLeft = DispatchSemaphore(value: 0)
    let observer: ClientObserver
    /// The name of this client in errors and logs.
    let name: String
    let outage: OutageMonitor
    let names: ClusterNames
    private let leavesGroup: Bool

    /// Creates a client and starts its thread.
    ///
    /// - Parameters:
    ///   - configuration: The client's properties.
    ///   - name: The name of the thread, which also appears in errors and logs.
    ///   - onDelivery: Receives delivery reports. Only producers use it.
    ///   - onStatistics: Receives librdkafka's statistics. By default they become metrics.
    /// - Throws: ``KafkaError`` with `badConfiguration`, or `fatal` if librdkafka cannot start its threads.
    init(
        _ configuration: ClientConfiguration, name: String, logger: Logger,
        onDelivery: ClientObserver.Delivery? = nil, onStatistics: ClientObserver.Statistics? = nil
    ) throws(KafkaError) {
        let isConsumer = configuration.role == .consumer
        let native = try configuration.makeNative()
        let outage = OutageMonitor.shared(configuration.base, logger: logger)
        let reporter = StatisticsReporter(client: name, isConsumer: isConsumer, names: configuration.base.names)
        let observer = ClientObserver(
            logger: logger, outage: outage, onStatistics: onStatistics ?? { reporter.report($0) },
            onDelivery: onDelivery)
        observer.install(in: native)
        let (created, errorText) = withErrorText { text, size in
            rd_kafka_new(isConsumer ? RD_KAFKA_CONSUMER : RD_KAFKA_PRODUCER, native, text, size)
        }
        guard let created else {
            rd_kafka_conf_destroy(native)
            throw KafkaError(
                kind: .badConfiguration, name: "_INVALID_ARG",
                message: "The Kafka client \(name) cannot start: \(errorText)",
                nextStep: "Correct the Kafka properties.")
        }
        self.observer = observer
        self.name = name
        leavesGroup = configuration.leavesGroup
        self.outage = outage
        names = configuration.base.names
        raw = created
        mainQueue = rd_kafka_queue_get_main(created)
        let thread = Thread { [self] in serve() }
        thread.name = name
        thread.start()
    }

    /// Runs a job on the client's thread after all earlier jobs, and returns its result.
    ///
    /// - Throws: The job's error, or `closed` if the client is closing.
    func run<Value: Sendable>(
        _ body: @escaping @Sendable (OpaquePointer) -> Result<Value, KafkaError>
    ) async throws(KafkaError) -> Value {
        let outcome: Result<Value, KafkaError> = await withCheckedContinuation { continuation in
            let accepted = enqueue { handle in continuation.resume(returning: body(handle)) }
            if !accepted { continuation.resume(returning: .failure(.closed(name))) }
        }
        return try outcome.get()
    }

    /// Runs a throwing job on the client's thread after all earlier jobs, and returns its result.
    func run<Value: Sendable>(
        _ body: @escaping @Sendable (OpaquePointer) throws(KafkaError) -> Value
    ) async throws(KafkaError) -> Value {
        try await run { handle in Result { () throws(KafkaError) in try body(handle) } }
    }

    /// Runs a job on the client's thread without waiting for it.
    ///
    /// - Returns: `false` if the client is closing, in which case the job does not run.
    @discardableResult
    func enqueue(_ job: @escaping Job) -> Bool {
        let accepted = state.withLock { state in
            guard !state.isClosing else { return false }
            state.jobs.append(job)
            // Yield while holding the lock. The queue exists at least until the thread sees `isClosing`.
            rd_kafka_queue_yield(mainQueue)
            return true
        }
        return accepted
    }

    /// Schedules `job` to run at `instant`. A client has one alarm, so this replaces any earlier one.
    func setAlarm(at instant: ContinuousClock.Instant, _ job: @escaping Job) {
        state.withLock { state in
            guard !state.isClosing else { return }
            state.alarm = (instant, job)
            rd_kafka_queue_yield(mainQueue)
        }
    }

    func cancelAlarm() {
        state.withLock { $0.alarm = nil }
    }

    /// Runs `body` on the caller's thread and keeps the client alive until it returns. `body` must not block.
    func use<Value>(_ body: (OpaquePointer) -> Value) throws(KafkaError) -> Value {
        try useWithMainQueue { handle, _ in body(handle) }
    }

    /// Works like ``use(_:)``, and also passes the queue that the client's thread serves.
    func useWithMainQueue<Value>(
        _ body: (_ handle: OpaquePointer, _ mainQueue: OpaquePointer) -> Value
    ) throws(KafkaError) -> Value {
        let handle = try enter()
        defer { leave() }
        return body(handle, mainQueue)
    }

    /// Returns the librdkafka handle and keeps the client alive until the matching call of ``leave()``.
    func enter() throws(KafkaError) -> OpaquePointer {
        let entered = state.withLock { state in
            if state.isClosing { return false }
            state.users += 1
            return true
        }
        guard entered else { throw .closed(name) }
        return raw
    }

    /// Balances a call of ``enter()``.
    func leave() {
        let isLast = state.withLock { state in
            state.users -= 1
            return state.isClosing && state.users == 0
        }
        if isLast { lastUserLeft.signal() }
    }

    /// Closes the client and waits until it is destroyed.
    ///
    /// Queued jobs finish first, then `job` runs, and then the thread destroys the client and exits. Later calls only
    /// wait for the first one to complete.
    func close(finally job: @escaping Job = { _ in }) async {
        beginClosing(finally: job)
        await withCheckedContinuation { continuation in
            let isDestroyed = state.withLock { state in
                if !state.isDestroyed { state.closers.append(continuation) }
                return state.isDestroyed
            }
            if isDestroyed { continuation.resume() }
        }
    }

    /// Starts closing the client like ``close(finally:)``, but does not wait. Owners call it from `deinit`.
    func beginClosing(finally job: @escaping Job = { _ in }) {
        state.withLock { state in
            guard !state.isClosing else { return }
            state.isClosing = true
            state.alarm = nil
            state.finalJob = job
            rd_kafka_queue_yield(mainQueue)
        }
    }

    private func serve() {
        while true {
            switch nextStep() {
            case .run(let job): job(raw)
            case .wait(let milliseconds): rd_kafka_poll(raw, milliseconds)
            case .finish(let job):
                // Callers that entered before the close began do not block, so this wait is short.
                if state.withLock({ $0.users > 0 }) { lastUserLeft.wait() }
                job?(raw)
                destroy()
                return
            }
        }
    }

    /// Returns the thread's next action.
    ///
    /// A job that serves callbacks itself, such as a flush, may consume the wake-up that was meant for a later job. The
    /// job queue is therefore checked before every wait.
    private func nextStep() -> Step {
        state.withLock { state in
            if let job = state.jobs.popFirst() { return .run(job) }
            if state.isClosing { return .finish(state.finalJob) }
            guard let alarm = state.alarm else { return .wait(milliseconds: -1) }
            let left = alarm.at - .now
            guard left > .zero else {
                state.alarm = nil
                return .run(alarm.job)
            }
            return .wait(milliseconds: Int32(clamping: left.wholeMilliseconds) &+ 1)
        }
    }

    private func destroy() {
        rd_kafka_queue_destroy(mainQueue)
        rd_kafka_destroy_flags(raw, leavesGroup ? 0 : RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE)
        let closers = state.withLock { state in
            state.isDestroyed = true
            state.finalJob = nil
            defer { state.closers = [] }
            return state.closers
        }
        for closer in closers { closer.resume() }
    }
}

extension KafkaError {
    /// Creates the error for a failed request of `client`.
    init(
        _ code: rd_kafka_resp_err_t, _ context: String, detail: String? = nil, kind: Kind? = nil,
        on client: ClientHandle
    ) {
        self.init(code, context, detail: detail, kind: kind, outage: client.outage)
    }
}
