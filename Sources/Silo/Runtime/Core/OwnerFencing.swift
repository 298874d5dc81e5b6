package import OrchestraKafka
package import OrchestraRecords

/// Revokes the claims of a partition's previous owners, as part of the protocol described in ``PartitionClaims``.
package protocol OwnerFencing: Sendable {
    /// Tries to ensure that a silo can no longer commit to a partition under the given claim.
    ///
    /// - Returns: The way in which the claim was revoked, or `nil` if it cannot be revoked yet and the caller should
    ///   retry.
    /// - Throws: ``KafkaError`` if Kafka does not respond.
    func revoke(_ claim: PartitionClaim, of partition: Int32) async throws(KafkaError) -> FencingResult?

    /// Returns whether a silo process is believed to have exited. Call this method on the silo's executor.
    func hasEnded(_ silo: String, generation: Int64) -> Bool

    /// Returns how long another process with this silo's name may still respond from memory.
    ///
    /// Starting this process's epoch fenced the other process, but the other process does not detect that immediately.
    ///
    /// - Parameter generation: The generation in the other process's claim, or `nil` if it is unknown.
    func leaseLeft(ofGeneration generation: Int64?) async -> Duration
}

/// The reason that a previous owner can no longer commit.
package enum FencingResult: Sendable, Hashable {
    /// The previous owner confirmed that it has released the partition.
    case released
    /// The previous owner's producer is fenced. It may not know that yet, and may respond to queries until this
    /// instant.
    case fenced(answersUntil: ContinuousClock.Instant)
}
