import OrchestraCore

/// An encoded response body. `version` increases whenever the body changes.
struct CachedBody: Sendable {
    var bytes: [UInt8]
    var version = 0
}

/// A short-lived cache for a response that is expensive to compute.
///
/// Concurrent callers share one computation, so many viewers of the web UI cost no more than one.
actor ResponseCache<Body: APIValue> {
    /// The maximum age of a cached response.
    private static var lifetime: Duration { .milliseconds(900) }

    private let compute: @Sendable () async throws -> [UInt8]
    private var last: (answer: CachedBody, at: ContinuousClock.Instant)?
    private var pending: Task<[UInt8], any Error>?

    init(_ compute: @escaping @Sendable () async throws -> Body) {
        self.compute = { try await compute().json.jsonBytes }
    }

    /// Returns the cached response, and computes it again if it has expired.
    ///
    /// - Throws: The error of the computation. Errors are not cached, so the next call retries.
    nonisolated func get() async throws -> CachedBody {
        try await withSharedThreads { try await cachedOrComputedBody() }
    }

    private func cachedOrComputedBody() async throws -> CachedBody {
        if let last, ContinuousClock.now - last.at < ResponseCache.lifetime { return last.answer }
        let pending = pending ?? Task { [compute] in try await compute() }
        self.pending = pending
        let result = await pending.result
        // The first caller that resumes stores the result.
        if self.pending == pending {
            self.pending = nil
            if let bytes = try? result.get() {
                var answer = last?.answer ?? CachedBody(bytes: [])
                if answer.bytes != bytes { answer = CachedBody(bytes: bytes, version: answer.version + 1) }
                last = (answer, .now)
            }
        }
        _ = try result.get()
        return last?.answer ?? CachedBody(bytes: [])
    }
}
