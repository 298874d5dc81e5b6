extension Duration {
    /// Returns the minimum time between two sweeps of a table for expired items.
    ///
    /// A sweep visits every item. With one sweep for each deadline, the cost would grow with the square of their
    /// number. The pause is zero for fewer than 100 items, and at most half a second.
    package static func minimumSweepInterval(itemCount: Int) -> Duration {
        .milliseconds(Swift.min(itemCount / 100 * 5, 500))
    }
}
