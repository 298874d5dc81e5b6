import OrchestraCore

extension WorkflowContext {
    /// Runs steps for each element of a sequence, with a limit on how many elements are in progress.
    ///
    /// ```swift
    /// let summaries = try await context.map(documents, concurrency: 20) { index, document in
    ///     try await context.executeActivity(summarize, document, step: "summary \(index)")
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - elements: The elements. Their order must be the same in every replay, so do not pass a set or a dictionary.
    ///   - concurrency: The maximum number of elements in progress, which must be at least 1. The default is 100.
    ///     A value above 10,000, which is the limit on pending steps, is treated as 10,000.
    ///   - transform: A closure that receives an element and its zero-based index. Put the index into the names of
    ///     its steps.
    /// - Returns: The results, in the order of the elements.
    /// - Throws: The first error that `transform` throws, after the steps of the other elements have been cancelled.
    ///   `OrchestraError` with `invalidArgument` if `concurrency` is less than 1.
    @discardableResult
    public func map<Element: Sendable, Output: Sendable>(
        _ elements: some Sequence<Element>, concurrency: Int = 100,
        _ transform: @escaping @Sendable (_ index: Int, _ element: Element) async throws -> Output
    ) async throws -> [Output] {
        guard concurrency >= 1 else {
            throw OrchestraError(
                .invalidArgument, "The concurrency of map is \(concurrency).", nextStep: "Use 1 or more.")
        }
        // The tasks of all elements in progress are created before the first of them runs and counts toward a quota.
        let concurrency = min(concurrency, StepQuota.maximumPending)
        try run.reserveRoom(forTasks: min(elements.underestimatedCount, concurrency))
        return try await withThrowingTaskGroup(of: (Int, Output).self) { group in
            var outputs: [Output?] = []
            for (index, element) in elements.enumerated() {
                if index >= concurrency, let (position, output) = try await group.next() {
                    outputs[position] = .some(output)
                }
                // The closure may ignore the errors that end an evicted run.
                try run.checkEviction()
                outputs.append(.none)
                group.addTask { (index, try await transform(index, element)) }
            }
            for try await (position, output) in group { outputs[position] = .some(output) }
            return outputs.compactMap(\.self)
        }
    }
}
