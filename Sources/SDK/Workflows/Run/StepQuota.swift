import OrchestraCore

/// Enforces the limits on the names, number and size of the steps of one execution.
struct StepQuota {
    /// The maximum number of steps that may be pending at the same time.
    static let maximumPending = 10_000
    /// The maximum number of steps. The silo keeps the whole journal in memory.
    static let maximumSteps = 100_000
    /// The maximum total size of all inputs and results, in bytes.
    static let maximumBytes = 256 << 20
    private static let maximumNameLength = 1_000
    /// The maximum total size of the names of pending steps, which are stored in the workflow's state.
    private static let maximumPendingNameBytes = 512 << 10

    private var names: Set<String> = []
    private var bytes = 0

    /// The number of steps that the function has requested.
    var stepCount: Int { names.count }

    mutating func add(_ request: StepRequest) {
        names.insert(request.name)
        bytes += request.input?.utf8.count ?? 0
    }

    mutating func add(_ completion: StepCompletion) { bytes += completion.size }

    /// Returns the error for a new step, or `nil` if the function may request it.
    ///
    /// - Parameter isRecorded: Whether the journal has the step, which proves that it was accepted before.
    func violation(
        by name: String, pending: some Collection<String>, isRecorded: @autoclosure () -> Bool
    ) -> OrchestraError? {
        guard !names.contains(name) else {
            return OrchestraError(
                .invalidArgument, "The step \"\(name)\" was requested twice.",
                nextStep: "Give each step a unique name. In a loop, include the iteration number.")
        }
        guard name.utf8.count <= StepQuota.maximumNameLength else {
            return OrchestraError(
                .invalidArgument,
                "The step \"\(name.truncated(toBytes: 100))\" has a name of \(name.utf8.count) bytes.",
                nextStep: "Use at most \(StepQuota.maximumNameLength) bytes, and put data into the step's input.")
        }
        guard names.count < StepQuota.maximumSteps, bytes < StepQuota.maximumBytes else {
            return OrchestraError(
                .tooLarge,
                "The step \"\(name)\" would come after \(names.count) steps with \(bytes) bytes. A workflow has "
                    + "at most \(StepQuota.maximumSteps) steps and \(StepQuota.maximumBytes) bytes.",
                nextStep: "Use continueAsNew or child workflows, or pass references instead of data.")
        }
        // Adding up the names is slow, so it happens only for every 256th step.
        let hasLongNames =
            pending.count % 256 == 255 && pending.reduce(0) { $0 + $1.utf8.count } > StepQuota.maximumPendingNameBytes
        guard pending.count < StepQuota.maximumPending, !hasLongNames || isRecorded() else {
            return OrchestraError(
                .tooLarge,
                "The step \"\(name)\" would be one of more than \(StepQuota.maximumPending) pending steps, or the "
                    + "names of the pending steps are too long.",
                nextStep: "Await some of them first.")
        }
        return nil
    }
}
