/// Tracks which silos have recently written heartbeats to Kafka. This type performs no I/O.
///
/// Gossip does not show whether a silo can reach Kafka. A silo may be cut off from its peers and still commit, or it
/// may gossip without a connection to Kafka. Every silo therefore commits heartbeats to one topic, which all silos
/// read. A heartbeat is timed by its *arrival*, on the reader's own clock.
///
/// A reader must not mistake its own lag for another silo's silence, so it uses its own heartbeats as checkpoints. When
/// it reads one of them, it has read everything that was appended earlier.
package struct SiloLiveness: Sendable {
    /// The minimum time without heartbeats before a silo can be fenced.
    package static let silence = Duration.seconds(3)
    /// The time without heartbeats after which a silo that still gossips is assigned no partitions. It is longer than
    /// ``silence``, so that a short pause moves no partitions.
    package static let absence = Duration.seconds(5)

    /// The minimum interval between interruptions that reset the silence of all silos. Without this limit, a silo whose
    /// own heartbeats are always slow would never detect a failed silo.
    private static let excuseInterval = Duration.seconds(30)

    private var arrivals: [String: ContinuousClock.Instant] = [:]
    /// The instant at which reading started. Nothing is known about earlier heartbeats.
    private let start: ContinuousClock.Instant
    /// The instant up to which all heartbeats have been read.
    package private(set) var knownUntil: ContinuousClock.Instant?
    /// The end of the last gap in this silo's own heartbeats. Kafka or this silo was unavailable until then, so the
    /// silence of other silos is not counted.
    private var interruptedUntil: ContinuousClock.Instant?

    /// Creates a tracker for a reader that started at `start`.
    package init(start: ContinuousClock.Instant) {
        self.start = start
    }

    /// Records the arrival of a silo's heartbeat.
    package mutating func recordHeartbeat(_ silo: String, at arrival: ContinuousClock.Instant) {
        arrivals[silo] = arrival
    }

    /// Records that this silo has read its own heartbeat, which it sent at `sentAt`.
    package mutating func recordOwnHeartbeat(sentAt: ContinuousClock.Instant) {
        let isExcused = interruptedUntil.map { sentAt - $0 >= SiloLiveness.excuseInterval } ?? true
        if let knownUntil, sentAt - knownUntil >= SiloLiveness.silence, isExcused { interruptedUntil = sentAt }
        knownUntil = max(knownUntil ?? sentAt, sentAt)
    }

    /// Returns the arrival time of a silo's last heartbeat, or the start of reading if none has arrived.
    package func lastHeartbeat(of silo: String) -> ContinuousClock.Instant { arrivals[silo] ?? start }

    /// Returns whether a silo has certainly written no heartbeat for at least ``silence``.
    package func isSilent(_ silo: String) -> Bool { hasNoHeartbeat(silo, for: SiloLiveness.silence) }

    /// Returns whether a silo can be assigned partitions.
    ///
    /// `wasPresent` is the previous result. A silo stays present when there is no new information, so that no
    /// partitions move while Kafka is unavailable.
    package func isPresent(_ silo: String, wasPresent: Bool) -> Bool {
        guard arrivals[silo] != nil else { return false }
        return !hasNoHeartbeat(silo, for: SiloLiveness.absence)
            && (wasPresent || !hasNoHeartbeat(silo, for: SiloLiveness.silence))
    }

    private func hasNoHeartbeat(_ silo: String, for duration: Duration) -> Bool {
        guard let knownUntil else { return false }
        let lastHeartbeat = lastHeartbeat(of: silo)
        return knownUntil - max(lastHeartbeat, interruptedUntil ?? lastHeartbeat) >= duration
    }
}
