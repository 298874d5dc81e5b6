/// Determines when a turn stops waiting for its workflow's function.
package enum WorkflowWatchdog: Sendable {
    /// The turn continues without a function that holds its thread for ``WorkflowThreads/blockingThreshold``, and
    /// checks it again after a delay.
    case realTime
    /// The turn waits for as long as the function runs, so that the speed of the machine has no effect.
    ///
    /// The exception is a blob transfer, which needs the turns of other grains. The waiting turn then ends, and the
    /// next turn checks the function again without a delay.
    case disabled
}
