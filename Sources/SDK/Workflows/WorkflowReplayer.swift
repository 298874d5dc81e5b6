package import OrchestraCore
package import OrchestraGrains
import OrchestraRecords

/// Replays the journals of unfinished workflows with this program's code, to find those that deploying it would
/// suspend.
package struct WorkflowReplayer: Sendable {
    /// A workflow that this program would suspend.
    package struct Finding: Sendable {
        package var workflow: WorkflowSnapshot
        package var problem: OrchestraError
    }

    /// The result of replaying a cluster's workflows.
    package struct Report: Sendable {
        package var findings: [Finding] = []
        /// The number of workflows that were replayed.
        package var count = 0
        /// Whether workflows may be missing because their partition was moving between silos.
        package var isIncomplete = false
    }

    private let cluster: OrchestraClient
    private let catalog: WorkflowCatalog

    /// Creates a replayer.
    ///
    /// - Parameters:
    ///   - cluster: The cluster that runs the workflows.
    ///   - workflows: This program's workflows, including the built-in ones.
    /// - Throws: ``OrchestraError`` with `badConfiguration` if a silo would reject these workflows.
    package init(_ cluster: OrchestraClient, _ workflows: [any Workflow.Type]) throws(OrchestraError) {
        self.cluster = cluster
        catalog = try WorkflowCatalog(workflows, retention: .zero)
        catalog.blobs.connect(cluster)
    }

    /// Replays all running and suspended workflows. It performs no steps and changes nothing in the cluster.
    ///
    /// - Parameters:
    ///   - name: The workflow name to filter by, or `nil` for all workflows.
    ///   - timeout: The timeout of each request.
    package func run(named name: String? = nil, timeout: Duration) async throws(OrchestraError) -> Report {
        var report = Report()
        var place: String?
        repeat {
            let list = try await cluster.workflows(
                matching: WorkflowFilter(name: name, statuses: [.running, .suspended]), limit: 1_000, after: place,
                timeout: timeout)
            for workflow in list.workflows {
                report.count += 1
                guard let problem = try await replay(workflow, timeout) else { continue }
                report.findings.append(Finding(workflow: workflow, problem: problem))
            }
            place = list.next
            report.isIncomplete = report.isIncomplete || list.isIncomplete
        } while place != nil
        return report
    }

    /// Returns the error with which the workflow would be suspended, or `nil` if it replays correctly.
    private func replay(
        _ workflow: WorkflowSnapshot, _ timeout: Duration
    ) async throws(OrchestraError) -> OrchestraError? {
        let journal: WorkflowJournal
        do throws(OrchestraError) {
            let grain = try cluster.grain(WorkflowGrain.self, key: workflow.workflowID)
            // Read the origin first. The workflow may advance in the meantime, and a journal that is newer than the
            // origin is harmless.
            let origin = try await grain.query(GetReplayOrigin(), timeout: timeout).value
            journal = WorkflowJournal(origin, try await grain.journal(from: origin.firstEntry, timeout: timeout))
        } catch {
            // The workflow has ended and been deleted since it was listed.
            if error.code == .notFound { return nil }
            throw error
        }
        let run: WorkflowRun
        do throws(OrchestraError) {
            run = try journal.begin(workflow.workflow, id: workflow.workflowID, catalog).run
        } catch {
            return error
        }
        defer { run.evict() }
        let end = ContinuousClock.now + timeout
        while true {
            switch await run.settle(limit: 0, bytes: 0).state {
            case .busy(step: nil) where ContinuousClock.now < end && !Task.isCancelled:
                // Replaying a long journal takes time.
                try? await Task.sleep(for: .milliseconds(20))
            case .busy(let step):
                return OrchestraError(
                    .deadlineExceeded,
                    "The workflow's function is blocking its thread\(step.map { " after step \"\($0)\"" } ?? "").",
                    nextStep: "Move blocking calls and long computations into an activity.")
            case .suspended(let error): return error
            case .waiting, .ended: return nil
            }
        }
    }
}

/// The query for the information that a replay needs in addition to the journal.
struct GetReplayOrigin: GrainQuery {
    static let name = "GetReplayOrigin"

    struct Reply: Codable, Sendable {
        /// The function's version, or 0 if it has not started.
        var version: Int
        /// The index of the journal entry at which the current execution starts.
        var firstEntry: Int
        /// The journal has every step that was requested after fewer history events than this.
        var settledEvents: Int
        var startedAt: Timestamp
        /// The number of times that the workflow has restarted with another input.
        var continuations: Int
        /// The encoded identity that started the workflow.
        var owner: String?
    }
}

/// The data that is needed to replay a workflow's function.
struct WorkflowJournal {
    private let origin: GetReplayOrigin.Reply
    private var input = Payload.empty
    private var seed = 0
    private var steps: [StepRequest] = []
    private var events: [HistoryEvent] = []

    init(_ origin: GetReplayOrigin.Reply, _ entries: [JournalEntry]) {
        self.origin = origin
        for entry in entries {
            switch entry {
            case .started(let input, let seed):
                self.input = input
                self.seed = seed
            case .stepRequested(let step): steps.append(step)
            case .event(let event): events.append(event)
            case .signalReceived, .resultInherited, .decisionsInherited: break
            }
        }
    }

    /// Creates a run and delivers all history events to it.
    ///
    /// - Returns: The run and the version of its function.
    /// - Throws: ``OrchestraError`` if the catalog does not have the function, or if the input cannot be decoded.
    ///   The code is `memoryExhausted` if the silo has no memory for the run now.
    func begin(
        _ name: String, id: String, _ catalog: WorkflowCatalog, reservation: RunCache.Reservation? = nil
    ) throws(OrchestraError) -> (run: WorkflowRun, version: Int) {
        // The other requesters can change between replays, and the function must not see that.
        let caller = try Caller(encoded: origin.owner).changing { $0.otherRequesters = [] }.visiting(id)
        // The run keeps the journaled steps until it has replayed them.
        let inputBytes = steps.reduce(0) { $0 + ($1.input?.utf8.count ?? 0) }
        if reservation?.grow(to: inputBytes / RunCache.bytesPerStep) == false { throw RunCache.fullError }
        // The function keeps its decoded input for as long as the run is cached.
        let loadedValues = BlobMemoryBudget.Account(
            in: catalog.blobs.memory, tenant: Tenant(owning: id), caller: caller)
        try loadedValues.reserveForDecoding(input)
        let (version, body) = try catalog.begin(name, version: origin.version, with: input)
        let run = WorkflowRun(
            body,
            environment: WorkflowEnvironment(
                id: id, logger: catalog.logger, caller: caller, blobs: catalog.blobs, function: catalog.function),
            startedAt: origin.startedAt,
            validator: ReplayValidator(recorded: steps, settledEvents: origin.settledEvents),
            seed: origin.continuations ^ seed << 32,
            threads: catalog.hasThreads ? .pool(of: Tenant(owning: id)) : nil, watchdog: catalog.watchdog,
            loadedValues: loadedValues, reservation: reservation)
        run.deliver(events)
        return (run, version)
    }
}

extension GrainReference<WorkflowGrain> {
    /// Returns the workflow's journal from an index to its end.
    func journal(from first: Int, timeout: Duration) async throws(OrchestraError) -> [JournalEntry] {
        var entries: [JournalEntry] = []
        var next: Int? = first
        while let first = next {
            let page = try await elements(of: .journal, from: first, limit: 1_000, timeout: timeout).page
            entries += page.elements
            next = page.elements.isEmpty ? nil : page.next
        }
        return entries
    }
}
