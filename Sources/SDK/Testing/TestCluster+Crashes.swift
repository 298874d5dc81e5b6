/// The result of ``TestCluster/exploreCrashes(in:scenario:)``.
public struct CrashReport<Outcome: Equatable & Sendable>: Sendable {
    /// A crash after which the scenario has ended differently.
    public struct Failure: Sendable, CustomStringConvertible {
        /// A sentence that says which process crashed, and when.
        public let crash: String
        /// The scenario's outcome, or its error.
        public let outcome: Result<Outcome, any Error>

        /// The crash and the outcome.
        public var description: String {
            switch outcome {
            case .success(let outcome): "\(crash) The outcome is then \(outcome)."
            case .failure(let error): "\(crash) The scenario then throws: \(error)"
            }
        }
    }

    /// The outcome without a crash.
    public let expected: Outcome
    /// The number of crashes that were simulated.
    public fileprivate(set) var crashCount = 0
    /// The crashes that have changed the outcome.
    public fileprivate(set) var failures: [Failure] = []
}

extension TestCluster {
    /// Runs a scenario once for each point at which a process could crash, and reports those that change its outcome.
    ///
    /// The silo crashes before and after each commit. A worker crashes before and after it runs each tool, and before
    /// it sends the result of each task. Each run has one crash and a new cluster.
    ///
    /// ```swift
    /// let report = try await TestCluster.exploreCrashes(in: makeCluster) { cluster in
    ///     _ = try await cluster.client.start(question).result()
    ///     return try await cluster.client.grain(Account.self, key: "17").query(Account.Read()).value
    /// }
    /// #expect(report.failures.isEmpty)
    /// ```
    ///
    /// - Parameters:
    ///   - makeCluster: Returns a new cluster. It must also reset any state outside the cluster, such as a fake ledger.
    ///   - scenario: Runs the work, and returns its side effects, such as the payments in a ledger.
    /// - Returns: The outcome without a crash, and the crashes that have led to another outcome or to an error.
    /// - Throws: The errors of `makeCluster`, and of the run without a crash.
    public static func exploreCrashes<Outcome: Equatable & Sendable>(
        in makeCluster: () async throws -> TestCluster, scenario: (TestCluster) async throws -> Outcome
    ) async throws -> CrashReport<Outcome> {
        let first = try await makeCluster()
        first.world.faultInjector.plan(crashAt: nil)
        var report = CrashReport(expected: try await scenario(first))
        let counts = first.world.faultInjector.counts
        await first.world.stopAndWait()
        for boundary in FaultInjector.Boundary.allCases {
            for number in stride(from: 1, through: counts[boundary] ?? 0, by: 1) {
                let cluster = try await makeCluster()
                cluster.world.faultInjector.plan(crashAt: (boundary, number))
                let outcome: Result<Outcome, any Error>
                do { outcome = .success(try await scenario(cluster)) } catch { outcome = .failure(error) }
                try Task.checkCancellation()
                // The silo may have combined commits differently, so that this run had fewer of them.
                let crash = cluster.world.faultInjector.crash
                await cluster.world.stopAndWait()
                report.crashCount += crash == nil ? 0 : 1
                if (try? outcome.get()) != report.expected {
                    report.failures.append(.init(crash: crash ?? "No process crashes.", outcome: outcome))
                }
            }
        }
        return report
    }
}
