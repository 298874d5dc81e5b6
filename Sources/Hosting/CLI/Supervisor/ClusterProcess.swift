import Foundation
import OrchestraCore
import OrchestraNode
import UnixSignals

/// Runs the processes of a ``ClusterPlan`` for `orchestra up`, and performs the I/O for the ``Supervisor`` state
/// machine.
///
/// All state belongs to the task that calls ``run()``. Child monitors, signal handlers and the timer only add
/// events to a stream. The stream needs no limit, because each launch of a child yields three events, restarts are
/// delayed, and there is at most one timer.
final class ClusterProcess {
    private enum Input: Sendable {
        case event(Supervisor.Event)
        case child(String, launch: Int, ChildProcess.Report)
    }

    private let plan: ClusterPlan
    private let directory: DataDirectory
    private let reporter: any ClusterReporter
    private var supervisor: Supervisor
    private var logs: [String: ChildLog] = [:]
    private var processes: [String: ChildProcess] = [:]
    /// The number of launches of each child. Reports from earlier launches are ignored.
    private var launches: [String: Int] = [:]
    private var failures: [String: String] = [:]
    /// The admin URL of each child.
    private var admins: [String: String] = [:]
    private var isReady = false
    private let start = ContinuousClock.now
    private let inputs: AsyncStream<Input>
    private let yield: AsyncStream<Input>.Continuation

    /// Prepares the cluster's log files. The caller must hold the lock of `directory`.
    ///
    /// - Parameter drainTimeout: The additional time that a stopping child has for its running tasks.
    init(plan: ClusterPlan, directory: DataDirectory, reporter: any ClusterReporter, drainTimeout: Duration)
        throws(OrchestraError)
    {
        self.plan = plan
        self.directory = directory
        self.reporter = reporter
        var timing = Supervisor.Timing()
        timing.stopGrace += drainTimeout
        supervisor = Supervisor(stages: plan.stages.map { $0.map(\.name) }, timing: timing)
        let channel = AsyncStream<Input>.makeStream()
        inputs = channel.stream
        yield = channel.continuation
        try directory.make(directory.logDirectory)
        for child in plan.children {
            logs[child.name] = try ChildLog(path: "\(directory.logDirectory)/\(child.name).log")
        }
    }

    /// Runs the cluster, and returns after it has stopped.
    ///
    /// - Throws: ``OrchestraError`` if the cluster could not start.
    func run() async throws {
        let signals = await UnixSignalsSequence(trapping: Self.stopSignals)
        let outcome = await withDiscardingTaskGroup { group in
            group.addTask { [yield] in
                for await _ in signals { yield.yield(.event(.stopRequested)) }
            }
            let outcome = await runEvents(in: &group)
            group.cancelAll()
            return outcome
        }
        // A leftover file is harmless, because commands use it only while the directory is locked.
        try? FileManager.default.removeItem(atPath: directory.clusterFile)
        if case .startFailed(let name, let failure) = outcome { throw startError(name, failure) }
    }

    /// The signals that stop the cluster. SIGHUP is excluded if it is ignored, as it is under `nohup`.
    private static var stopSignals: [UnixSignal] {
        var hangUp = sigaction()
        sigaction(SIGHUP, nil, &hangUp)
        #if os(Linux)
            let handler = hangUp.__sigaction_handler.sa_handler
        #else
            let handler = hangUp.__sigaction_u.__sa_handler
        #endif
        let isIgnored = unsafeBitCast(handler, to: Int.self) == 1  // SIG_IGN
        return isIgnored ? [.sigint, .sigterm] : [.sigint, .sigterm, .sighup]
    }

    private func runEvents(in group: inout DiscardingTaskGroup) async -> Supervisor.Outcome {
        yield.yield(.event(.begin))
        var timerFor: Duration?
        for await input in inputs {
            guard let event = event(from: input) else { continue }
            if let outcome = await handle(event) { return outcome }
            writeState()
            guard let deadline = supervisor.nextDeadline, deadline != timerFor else { continue }
            timerFor = deadline
            // An earlier timer that is still running is harmless, because a premature deadline event changes nothing.
            group.addTask { [yield, start] in
                try? await Task.sleep(until: start + deadline, clock: .continuous)
                yield.yield(.event(.deadline))
            }
        }
        return .stopped
    }

    /// Passes an event to the supervisor and performs the resulting directives. Immediate results, such as a spawned
    /// process, are handled before any other input.
    ///
    /// - Returns: The outcome if the cluster has stopped, and `nil` otherwise.
    private func handle(_ event: Supervisor.Event) async -> Supervisor.Outcome? {
        var events = [event]
        while !events.isEmpty {
            for directive in supervisor.handle(events.removeFirst(), at: now) {
                switch directive {
                case .spawn(let name): events.append(await spawn(name))
                case .terminate(let name): processes[name]?.send(signal: SIGTERM)
                case .kill(let name): processes[name]?.send(signal: SIGKILL)
                case .notify(let notice): notify(notice)
                case .finish(let outcome): return outcome
                }
            }
        }
        return nil
    }

    private var now: Duration { ContinuousClock.now - start }

    private func event(from input: Input) -> Supervisor.Event? {
        switch input {
        case .event(let event):
            return event
        case .child(let name, let launch, let report):
            guard launches[name] == launch else { return nil }
            switch report {
            case .message(.ready(let addresses)):
                admins[name] = addresses["admin"]
                return .ready(name)
            case .message(.failed(let reason)):
                failures[name] = reason
                return nil
            case .message(.kill(let victim)):
                processes[victim]?.send(signal: SIGKILL)
                return nil
            case .exited(let exit):
                processes[name] = nil
                return .exited(name, exit)
            }
        }
    }

    private func spawn(_ name: String) async -> Supervisor.Event {
        guard let child = plan.children.first(where: { $0.name == name }), let log = logs[name] else {
            preconditionFailure("\(name) is not in the plan.")
        }
        let launch = launches[name, default: 0] + 1
        launches[name] = launch
        failures[name] = nil
        do {
            let process = try await ChildProcess.spawn(
                name: name, arguments: child.arguments, environment: child.environment, log: log
            ) { [yield] report in
                yield.yield(.child(name, launch: launch, report))
            }
            processes[name] = process
            return .spawned(name, pid: process.pid)
        } catch {
            return .spawnFailed(name, reason: error.message)
        }
    }

    private func notify(_ notice: Supervisor.Notice) {
        if case .clusterReady = notice {
            isReady = true
            // Write the file first, because a client may read it as soon as it sees the notice.
            writeState()
        }
        let name = notice.childName
        let child = plan.children.first { $0.name == name }
        reporter.report(
            notice,
            ClusterReport(
                address: child?.address ?? "", pid: name.flatMap { processes[$0]?.pid },
                lastLines: name.flatMap { logs[$0]?.lastLines(10) } ?? [], logPath: name.flatMap { logs[$0]?.path },
                reason: name.flatMap { failures[$0] }, state: state))
    }

    private var state: ClusterState {
        ClusterState(
            ready: isReady, kafka: plan.kafka, registry: Secrets.hidingCredentials(in: plan.registry),
            gateways: plan.gateways, silos: plan.silos, admin: admins, pids: supervisor.processIDs, pid: getpid(),
            dataDirectory: directory.path)
    }

    /// Updates `cluster.json`. A failure is only a warning, because a full disk must not stop a running cluster.
    private func writeState() {
        do {
            try state.write(to: directory)
        } catch {
            reporter.warn("Cannot write \(directory.clusterFile): \(error.localizedDescription)")
        }
    }

    private func startError(_ name: String, _ failure: Supervisor.StartFailure) -> OrchestraError {
        let lines = logs[name]?.lastLines(10) ?? []
        let tail = lines.isEmpty ? "" : "\nLast log lines:\n" + lines.map { "    \($0)" }.joined(separator: "\n")
        let log = logs[name].map { "See \($0.path)." }
        switch failure {
        case .notSpawned(let reason):
            return OrchestraError(.unavailable, "\(name): \(reason)", nextStep: log)
        case .exited(let exit):
            guard let reason = failures[name] else {
                return OrchestraError(.unavailable, "\(name) \(exit) before it was ready.\(tail)", nextStep: log)
            }
            return OrchestraError(.unavailable, "\(name) could not start: \(reason)", nextStep: log)
        }
    }
}

/// A receiver of a cluster's lifecycle events.
protocol ClusterReporter: Sendable {
    func report(_ notice: Supervisor.Notice, _ report: ClusterReport)
    func warn(_ message: String)
}

/// The details that accompany a notice.
struct ClusterReport: Sendable {
    var address: String
    var pid: Int32?
    var lastLines: [String]
    var logPath: String?
    /// The failure reason that the child reported before it exited.
    var reason: String?
    var state: ClusterState
}

extension Supervisor.Notice {
    /// The child that the notice concerns, or `nil` if it concerns the whole cluster.
    var childName: String? {
        switch self {
        case .ready(let name, _), .slowToStart(let name, _), .died(let name, _, _, _), .recovered(let name, _),
            .stopping(let name), .stopped(let name, _), .killing(let name, _):
            name
        case .clusterReady: nil
        }
    }
}
