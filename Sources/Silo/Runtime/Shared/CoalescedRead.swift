import OrchestraCore

/// Shares one read among concurrent callers.
///
/// Each caller gets the result of a read that started after its call. Callers that arrive during a read share the next
/// one.
actor CoalescedRead<Value: Sendable>: SiloActor {
    private enum Part: Sendable {
        /// The caller must perform the read and share the result with these other callers.
        case lead([OneShot<Part>])
        case result(Result<Value, any Error>)
    }

    let executor: any SerialExecutor
    private let read: @Sendable () async throws -> Value
    private var isReading = false
    private var next: [OneShot<Part>] = []

    init(on executor: any SerialExecutor, _ read: @escaping @Sendable () async throws -> Value) {
        self.executor = executor
        self.read = read
    }

    func value() async throws -> Value {
        guard exchange(&isReading, with: true) else { return try await lead([]) }
        let wait = OneShot<Part>()
        next.append(wait)
        switch await wait.value(ifCancelled: .result(.failure(CancellationError()))) {
        case .result(let result): return try result.get()
        case .lead(let others): return try await lead(others)
        }
    }

    private func lead(_ others: [OneShot<Part>]) async throws -> Value {
        let result: Result<Value, any Error>
        do {
            result = .success(try await read())
        } catch {
            result = .failure(error)
        }
        for other in others { other.resolve(.result(result)) }
        startNextRead()
        return try result.get()
    }

    /// Makes the first waiting caller perform the next read for all waiting callers.
    private func startNextRead() {
        var waiting = exchange(&next, with: [])
        while !waiting.isEmpty {
            let leader = waiting.removeFirst()
            if leader.resolve(.lead(waiting)) { return }
        }
        isReading = false
    }
}
