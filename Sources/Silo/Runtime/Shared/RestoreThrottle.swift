import OrchestraCore

/// Limits the total rate at which a silo's partitions read changelogs from their beginning.
///
/// This leaves broker and network capacity for the active silos while another silo joins or restarts. A reader waits
/// after each page. An idle period does not allow faster reading afterwards.
actor RestoreThrottle: SiloActor {
    let executor: any SerialExecutor
    private let bytesPerSecond: Int
    private let clocks: Clocks
    /// The instant at which all bytes so far would have been read at the configured rate.
    private var paidUntil: ContinuousClock.Instant

    /// Creates a throttle. A rate below 1 byte per second is treated as 1.
    init(bytesPerSecond: Int, clocks: Clocks, on executor: any SerialExecutor) {
        self.executor = executor
        self.bytesPerSecond = max(bytesPerSecond, 1)
        self.clocks = clocks
        paidUntil = clocks.monotonic()
    }

    /// Accounts for bytes that were read, and waits until the total is within the rate. A cancelled task does not wait.
    func spend(bytes: Int) async {
        let now = clocks.monotonic()
        let cost = Duration.nanoseconds(Int64(Double(bytes) / Double(bytesPerSecond) * 1e9))
        paidUntil = max(paidUntil, now).advanced(by: cost)
        let wait = now.duration(to: paidUntil)
        // The overhead of a shorter sleep outweighs its benefit.
        guard wait >= .milliseconds(1) else { return }
        try? await clocks.sleep(wait)
    }
}
