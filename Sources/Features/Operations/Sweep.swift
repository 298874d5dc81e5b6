import OrchestraAgents
package import OrchestraCore
package import OrchestraGrains
import OrchestraKnowledge
import OrchestraRecords
import OrchestraSessions
package import OrchestraWorkflows

/// A search, and a command for each of its matches. A batch operation consists of one or more sweeps.
package enum Sweep: Codable, Sendable {
    case workflows(filter: WorkflowFilter, action: BatchOperation.Action)
    /// Deletes the workflows that have copied a user's data, such as forks.
    case copies(of: String)
    /// Erases a user's data, or all data if `user` is `nil`, from the built-in grains of one type.
    case grains(type: String, user: String?)

    private static let pageSize = 500
    /// The number of signals that a page sends at a time. Each has its own copy of the value.
    private static let concurrentSignals = 32

    /// The grain types that the deletion of a user or a tenant visits. Add each new feature that has such a type.
    package static let erasableGrains: [any ErasableGrain.Type] = {
        let features = Application(including: [.conversations, .knowledge, .sessions])
        return (features.builtInGrains + [BlobRecord.self]).compactMap { $0 as? any ErasableGrain.Type }
    }()

    /// Returns the number of matches.
    package func count(_ cluster: OrchestraClient) async throws(OrchestraError) -> Int {
        var count: Int = 0
        var cursor: GrainSearch.Place? = nil
        repeat {
            let page = try await matches(after: cursor, limit: 1_000, cluster)
            count = count + page.keys.count
            cursor = page.next
        } while cursor != nil
        return count
    }

    /// Sends the command to one page of matches. Repeating the call with the same `requestID` has no further effect.
    ///
    /// - Returns: The counts, and the cursor of the next page if there is one.
    package func apply(
        after cursor: GrainSearch.Place?, requestID: String, _ cluster: OrchestraClient
    ) async throws -> (report: BatchOperation.Report, next: GrainSearch.Place?) {
        let page = try await matches(after: cursor, limit: Sweep.pageSize, cluster)
        let width = if case .workflows(_, .signal) = self { Sweep.concurrentSignals } else { Sweep.pageSize }
        let reports = try await page.keys.concurrentMap(width: width) { key in
            try await apply(to: key, requestID: requestID, cluster)
        }
        return (reports.reduce(into: BatchOperation.Report()) { $0.add($1) }, page.next)
    }

    private func apply(to key: String, requestID: String, _ cluster: OrchestraClient) async throws(OrchestraError)
        -> BatchOperation.Report
    {
        var report = BatchOperation.Report()
        do {
            guard try await !isProtectedBatch(key, cluster) else { return report }
            try await send(to: key, requestID: requestID, cluster)
            report.applied = 1
        } catch {
            // A turn can time out only because its silo is busy.
            if error.code == .turnTimedOut { throw OrchestraError(.unavailable, error.message, cause: error) }
            guard error.isDefiniteRejection else { throw error.retryableIfTimedOut }
            report.skipped = 1
            report.errors = ["\(key): \(error.message.truncated(toBytes: 300))"]
        }
        return report
    }

    /// Returns whether a match is a running batch operation that the sweep must leave alone. This keeps a broad filter
    /// from interrupting a deletion. A filter with the name `batch-operation` still matches it.
    private func isProtectedBatch(_ key: String, _ cluster: OrchestraClient) async throws(OrchestraError) -> Bool {
        guard case .workflows(let filter, _) = self, filter.name == nil, key.contains(BatchOperation.idPrefix) else {
            return false
        }
        do {
            let status = try await cluster.grain(WorkflowGrain.self, key: key).query(GetStatus()).value
            return status.workflow == BatchOperation.name && !status.isFinished
        } catch {
            guard error.code == .notFound else { throw error }
            return false
        }
    }

    private func matches(
        after cursor: GrainSearch.Place?, limit: Int, _ cluster: OrchestraClient
    ) async throws(OrchestraError) -> (keys: [String], next: GrainSearch.Place?) {
        let tenant = cluster.tenant ?? .none
        var search: GrainSearch
        switch self {
        case .workflows(let filter, _): search = try filter.search(in: tenant, query: nil, limit: limit)
        case .copies(let user):
            search = GrainSearch(WorkflowGrain.type, query: nil, limit: limit)
            search.attributes = GrainListing.attributes(
                ofCopiesFrom: Caller.requesterID(of: user, in: tenant))
        case .grains(let type, let user):
            search = GrainSearch(try GrainType(type), query: nil, limit: limit)
            if let user, Sweep.erasableGrains.contains(where: { $0.type.name == type && !$0.hasSeveralUsers }) {
                search.owners = Sweep.owners(named: user, cluster)
            }
        }
        search.tenant = tenant
        search.after = cursor
        let found: FoundGrains
        do { found = try await cluster.find(search, timeout: .seconds(30)) } catch { throw error.retryableIfTimedOut }
        guard found.isComplete else {
            throw OrchestraError(
                .unavailable, "A partition is moving or unavailable.",
                nextStep: "Try again in a moment. If this persists, run `doctor`.")
        }
        let places = found.grains.map(\.place)
        return (places.map(\.key), places.count == limit ? places.last : nil)
    }

    private func send(to key: String, requestID: String, _ cluster: OrchestraClient) async throws(OrchestraError) {
        switch self {
        case .grains(let type, let user):
            let source: EraseData.Source = user.map { .user(owners: Sweep.owners(named: $0, cluster)) } ?? .everything
            try await cluster.erase(source, in: GrainID(type: GrainType(type), key: key))
        case .workflows(_, let action): try await send(action, to: key, requestID: requestID, cluster)
        case .copies: try await send(.delete, to: key, requestID: requestID, cluster)
        }
    }

    private func send(_ action: BatchOperation.Action, to key: String, requestID: String, _ cluster: OrchestraClient)
        async throws(OrchestraError)
    {
        let timeout = Duration.seconds(30)
        // A batch only relays an administrator's request, so the silo must apply the same rules as to a single one.
        // For any other user, only application code can have started it.
        let sender = cluster.caller.has(.manage) ? cluster.caller.asUser : cluster.caller
        let workflow = try cluster.acting(as: sender, in: cluster.tenant).grain(WorkflowGrain.self, key: key)
        switch action {
        case .cancel(let reason): _ = try await workflow.send(CancelWorkflow(reason: reason), timeout: timeout)
        case .reset(let step):
            _ = try await workflow.send(ResetWorkflow(to: step), timeout: timeout, requestID: requestID)
        case .signal(let name, let value):
            _ = try await workflow.send(
                DeliverSignal(name, text: cluster.blobs(of: key).offload(Payload(value))), timeout: timeout,
                requestID: requestID)
        case .delete:
            do throws(OrchestraError) {
                _ = try await workflow.send(DeleteWorkflow(), timeout: timeout)
            } catch {
                // The workflow may have been deleted with its parent.
                guard error.code == .notFound else { throw error }
            }
        }
    }

    private static func owners(named user: String, _ cluster: OrchestraClient) -> [String] {
        Caller.identities(named: user, in: cluster.tenant ?? .none).compactMap(\.ownerID)
    }
}

extension BatchOperation.Subject {
    /// Returns the sweeps in the order in which they run.
    ///
    /// - Parameter time: The time at which the operation was accepted. Workflows from that time on do not match, so
    ///   that the sweep ends.
    package func sweeps(startingAt time: Timestamp) -> [Sweep] {
        let types = Sweep.erasableGrains.map { $0.type.name }
        switch self {
        case .workflows(var filter, let action):
            filter.until = min(filter.until ?? time, time)
            return [.workflows(filter: filter, action: action)]
        case .user(let name):
            return [.workflows(filter: WorkflowFilter(owner: name, until: time), action: .delete)]
                + types.map { .grains(type: $0, user: name) } + [.copies(of: name)]
        case .tenant:
            return [.workflows(filter: WorkflowFilter(until: time), action: .delete)]
                + types.map { .grains(type: $0, user: nil) }
        }
    }
}

extension OrchestraClient {
    func erase(_ source: EraseData.Source, in grain: GrainID) async throws(OrchestraError) {
        let request = GrainCallRequest(
            requestID: GeneratedRequestID.make(for: .seconds(30)), grain: grain, kind: .command, method: EraseData.name,
            payload: try MessageCoding.encode(EraseData(source)), timeLeft: .seconds(30))
        _ = try await handler.handle(request)
    }
}
