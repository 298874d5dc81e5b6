import OrchestraCore

/// A short-lived cache for a response that is expensive to compute.
///
/// Concurrent callers share one computation, so many viewers of the web UI cost no more than one.
actor ResponseCache {
    /// A response body. `version` increases whenever the body changes.
    struct Entry: Sendable {
        var bytes: [UInt8]
        var version = 0
    }

    /// The maximum age of a cached response.
    private static let lifetime = Duration.milliseconds(900)

    private let compute: @Sendable () async throws -> [UInt8]
    private var last: (answer: Entry, at: ContinuousClock.Instant)?
    private var pending: Task<[UInt8], any Error>?

    init(_ compute: @escaping @Sendable () async throws -> [UInt8]) { self.compute = compute }

    /// Returns the cached response, and computes it again if it has expired.
    ///
    /// - Throws: The error of the computation. Errors are not cached, so the next call retries.
    func get() async throws -> Entry {
        if let last, ContinuousClock.now - last.at < ResponseCache.lifetime { return last.answer }
        let pending = pending ?? Task { [compute] in try await compute() }
        self.pending = pending
        let result = await pending.result
        // The first caller that resumes stores the result.
        if self.pending == pending {
            self.pending = nil
            if let bytes = try? result.get() {
                var answer = last?.answer ?? Entry(bytes: [])
                if answer.bytes != bytes { answer = Entry(bytes: bytes, version: answer.version + 1) }
                last = (answer, .now)
            }
        }
        _ = try result.get()
        return last?.answer ?? Entry(bytes: [])
    }
}
