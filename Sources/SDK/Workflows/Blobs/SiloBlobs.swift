import Dispatch
package import Logging
import OrchestraCore
package import OrchestraGrains
import Synchronization

/// A silo's access to blobs. It transfers the large values of workflow functions, and deletes expired blobs.
package final class SiloBlobs: Sendable {
    /// The time for which a workflow's function retries an unavailable store before the workflow is suspended.
    private static let retryTime = Duration.seconds(20)

    static let memoryExhaustedError = OrchestraError(.memoryExhausted, "The silo has no memory left for large values.")

    /// The time for which a blob without references is kept.
    let gracePeriod: Duration
    /// Returns the maximum total size of a tenant's blobs, in bytes.
    let quota: @Sendable (_ tenant: String) -> Int
    let memory: BlobMemoryBudget
    private let client = Mutex<OrchestraClient?>(nil)
    private let pending = Atomic(0)
    private let onIdle: @Sendable () -> Void
    /// The objects to delete. If the queue is full, a blob's record requests the deletion again later.
    private let deletions = AsyncStream.makeStream(
        of: (objectKey: String, record: String).self, bufferingPolicy: .bufferingOldest(10_000))

    /// Creates a silo's access to blobs.
    ///
    /// - Parameters:
    ///   - memoryLimit: The total size of the values that workflow functions can have loaded, in bytes.
    ///   - onIdle: Is called whenever ``isIdle`` becomes `true`.
    package init(
        gracePeriod: Duration = .days(1), quota: @escaping @Sendable (String) -> Int = { _ in .max },
        memoryLimit: Int = .max, onIdle: @escaping @Sendable () -> Void = {}
    ) {
        memory = BlobMemoryBudget(limit: memoryLimit)
        self.gracePeriod = gracePeriod
        self.quota = quota
        self.onIdle = onIdle
    }

    /// Provides the client, which exists only after the silo does. Until then, values stay in records.
    package func connect(_ cluster: OrchestraClient?) { client.withLock { $0 = cluster } }

    /// Whether no transfer or deletion is in progress.
    package var isIdle: Bool { pending.load(ordering: .relaxed) == 0 }

    var hasStore: Bool { client.withLock { $0?.blobStore != nil } }

    func delete(_ objectKey: String, record: String) {
        pending.add(1, ordering: .relaxed)
        if case .enqueued = deletions.continuation.yield((objectKey, record)) { return }
        finishOperation()
    }

    private func finishOperation() {
        if pending.subtract(1, ordering: .relaxed).newValue == 0 { onIdle() }
    }

    /// Deletes expired objects until the task is cancelled. This happens outside turns, because the store may be slow.
    package func run(logger: Logger) async {
        let failures = LogLimiter()
        for await (objectKey, record) in deletions.stream {
            defer { finishOperation() }
            guard let cluster = client.withLock({ $0 }), let store = cluster.blobStore else { continue }
            do {
                try await store.delete(objectKey)
                _ = try await cluster.grain(BlobRecord.self, key: record)
                    .send(BlobRecord.ConfirmDeletion(objectKey: objectKey))
            } catch {
                guard !Task.isCancelled, failures.admit("delete", now: .now) != nil else { continue }
                logger.warning("Could not delete an expired blob and will try again", metadata: ["error": "\(error)"])
            }
        }
    }

    /// Runs a transfer and blocks the calling thread until it has ended.
    ///
    /// A workflow's function must not continue in any of its child tasks during a transfer, because the order of its
    /// steps would then depend on the speed of the store. ``WorkflowThreads`` replaces a thread that is blocked.
    ///
    /// - Parameter executor: Runs the transfer, which hashes the value. It must not need the calling thread.
    func transfer(
        for key: String, on executor: TenantExecutor?,
        _ body: @escaping @Sendable (TenantBlobs) async throws(OrchestraError) -> String
    ) -> Result<String, OrchestraError> {
        let blobs = (client.withLock { $0 } ?? .unconnected).blobs(of: key)
        let done = DispatchSemaphore(value: 0)
        let result = Mutex<Result<String, OrchestraError>>(.success(""))
        pending.add(1, ordering: .relaxed)
        defer { finishOperation() }
        // The task is detached from the function's executor, and this thread owns it by waiting for it.
        Task.detached(executorPreference: executor) {
            let end = ContinuousClock.now + SiloBlobs.retryTime
            defer { done.signal() }
            while true {
                do throws(OrchestraError) {
                    let text = try await body(blobs)
                    return result.withLock { $0 = .success(text) }
                } catch {
                    guard [.unavailable, .overloaded].contains(error.code), ContinuousClock.now < end else {
                        return result.withLock { $0 = .failure(error) }
                    }
                    // Pause between retries, so that an unavailable store is not flooded with requests.
                    try? await Task.sleep(for: .milliseconds(500))
                }
            }
        }
        done.wait()
        return result.withLock { $0 }
    }
}

extension WorkflowContext {
    /// Returns the text, or a reference to it if it is too large for a record.
    ///
    /// - Parameter owner: The id of the workflow that reads the value. The default is this workflow.
    package func offload(_ text: String, for owner: String? = nil) throws -> String {
        guard BlobReference.isNeeded(for: text) else { return text }
        // Without a store, the transfer of a value that imitates a reference fails and suspends the workflow.
        guard run.environment.blobs.hasStore || BlobReference(text) != nil else { return text }
        let reference = try run.transfer(for: owner ?? id) { blobs throws(OrchestraError) in
            try await blobs.offload(text)
        }
        run.offloadedBytes += text.utf8.count
        return reference
    }

    func offload(_ payload: Payload, for owner: String? = nil) throws -> Payload {
        Payload(text: try offload(payload.text, for: owner), isJSON: payload.isJSON)
    }

    /// Returns the text that a reference stands for. Any other text is returned unchanged.
    package func resolve(_ text: String) throws -> String {
        guard let reference = BlobReference(text) else { return text }
        // A transfer is retried, but the value must count once, so that every replay reaches the same limit.
        let isCounted = Atomic(false)
        return try run.transfer(for: id) { [account = run.loadedValues] blobs throws(OrchestraError) in
            let size = try await blobs.info(of: reference.id).size
            if !isCounted.load(ordering: .relaxed) {
                guard try account.reserveIfAvailable(size) else { throw SiloBlobs.memoryExhaustedError }
                isCounted.store(true, ordering: .relaxed)
            }
            return try await blobs.resolve(text)
        }
    }

    func resolve(_ payload: Payload) throws -> Payload {
        let resolved = Payload(text: try resolve(payload.text), isJSON: payload.isJSON)
        guard BlobReference(payload.text) != nil else { return resolved }
        do throws(OrchestraError) {
            try run.loadedValues.reserveForDecoding(resolved, counted: resolved.text.utf8.count)
        } catch  where error.code == .memoryExhausted {
            throw run.suspend(for: error)
        }
        return resolved
    }
}
