extension Array where Element: Sendable {
    /// Transforms up to `width` elements at a time, and returns the results in any order.
    package func concurrentMap<Output: Sendable>(
        width: Int = 64, _ transform: @escaping @Sendable (Element) async throws -> Output
    ) async throws -> [Output] {
        try await withThrowingTaskGroup(of: Output.self) { group in
            var outputs: [Output] = []
            for (index, element) in enumerated() {
                if index >= width, let output = try await group.next() { outputs.append(output) }
                group.addTask { try await transform(element) }
            }
            return try await group.reduce(into: outputs) { $0.append($1) }
        }
    }
}
