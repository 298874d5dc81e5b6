/// A state machine that decides whether a failed request or connection is part of a Kafka outage. The caller supplies
/// the time.
///
/// A single failure does not show whether the whole cluster is down, one broker is down, or the problem was momentary.
/// A failure therefore starts a probe. The probe's result explains that failure and later failures with the same cause.
struct OutageState {
    private enum Phase {
        /// Can transition to: probing.
        case idle
        /// Can transition to: unavailable, idle.
        case probing(since: ContinuousClock.Instant)
        /// Can transition to: idle.
        case unavailable(since: ContinuousClock.Instant)
    }

    /// The classification of a failure.
    struct Verdict: Hashable {
        /// Whether the failure is part of a logged outage or of an interruption too short to log. If `false`, the
        /// failure needs its own log message, because something is failing while Kafka as a whole responds.
        var isExplained: Bool
        /// Whether the caller must start a probe now.
        var startsProbe: Bool
    }

    /// How long probes must fail before Kafka counts as unavailable. A broker restart takes less time than this.
    static let outageThreshold = Duration.seconds(2)
    /// How long requests that started before Kafka recovered may continue to fail.
    private static let gracePeriod = (interruption: Duration.seconds(2), outage: Duration.seconds(15))
    /// How long failures are reported individually after the grace period.
    private static let reportingDuration = Duration.seconds(60)
    /// The minimum time between two probes.
    private static let probeInterval = Duration.seconds(1)

    private var phase = Phase.idle
    private var lastResponseAt: ContinuousClock.Instant?
    /// The period in which failures are reported individually. It starts when a grace period ends.
    private var reportingPeriod: Range<ContinuousClock.Instant>?

    /// Classifies a failure.
    mutating func failed(at now: ContinuousClock.Instant) -> Verdict {
        switch phase {
        case .unavailable: return Verdict(isExplained: true, startsProbe: false)
        case .probing: return Verdict(isExplained: !shouldReport(now), startsProbe: false)
        case .idle:
            let startsProbe = lastResponseAt.map { now - $0 >= OutageState.probeInterval } ?? true
            if startsProbe { phase = .probing(since: now) }
            return Verdict(isExplained: !shouldReport(now), startsProbe: startsProbe)
        }
    }

    /// Records a failed probe request.
    ///
    /// - Returns: Whether this failure changed the state to unavailable.
    mutating func probeFailed(at now: ContinuousClock.Instant) -> Bool {
        guard case .probing(let since) = phase, now - since >= OutageState.outageThreshold else { return false }
        phase = .unavailable(since: since)
        return true
    }

    /// Records a successful probe request.
    ///
    /// - Returns: The duration of the outage, or `nil` if Kafka did not count as unavailable.
    mutating func probeSucceeded(at now: ContinuousClock.Instant) -> Duration? {
        defer {
            phase = .idle
            lastResponseAt = now
        }
        if case .unavailable(let since) = phase {
            startReporting(after: now + OutageState.gracePeriod.outage)
            return now - since
        }
        // Do not start a new grace period after every probe, or a persistent failure would never be reported.
        if reportingPeriod.map({ now >= $0.upperBound }) ?? true {
            startReporting(after: now + OutageState.gracePeriod.interruption)
        }
        return nil
    }

    private func shouldReport(_ now: ContinuousClock.Instant) -> Bool { reportingPeriod?.contains(now) ?? false }

    private mutating func startReporting(after start: ContinuousClock.Instant) {
        reportingPeriod = start..<start + OutageState.reportingDuration
    }
}
