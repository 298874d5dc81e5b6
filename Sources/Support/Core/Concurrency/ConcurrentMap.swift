/// The queues in which the fan-outs of each tenant wait.
private let fanOutQueues = TenantQueues(concurrency: 4)

extension Array where Element: Sendable {
    /// Transforms up to `width` elements at a time, and returns the results in the order of the elements.
    package func concurrentMap<Output: Sendable>(
        width: Int = 64, _ transform: @escaping @Sendable (Element) async throws -> Output
    ) async throws -> [Output] {
        try await withThrowingTaskGroup(of: (index: Int, output: Output).self) { group in
            var results: [(index: Int, output: Output)] = []
            for (index, element) in enumerated() {
                if index >= width, let result = try await group.next() { results.append(result) }
                group.addTask { (index, try await transform(element)) }
            }
            for try await result in group { results.append(result) }
            return results.sorted { $0.index < $1.index }.map(\.output)
        }
    }

    /// Makes one call for each element on behalf of a request, and returns the results in the order of the elements.
    ///
    /// A tenant can have thousands of requests in progress, so only a few of them fan out at a time in each process.
    /// `call` must not fan out itself.
    package func fanOut<Output: Sendable>(
        for tenant: Tenant, _ call: @escaping @Sendable (Element) async throws -> Output
    ) async throws -> [Output] {
        guard count > 1 else { return try await concurrentMap(call) }
        return try await fanOutQueues.run(for: tenant) { try await concurrentMap(call) }
    }
}
