package import OrchestraRecords

/// The claims read from a partition's changelog, which identify the silos that may still be writing to it.
///
/// # The takeover protocol
///
/// Silos can disagree about a partition's assigned owner, so two of them may try to serve it at the same time. A paused
/// silo may also resume after minutes and continue where it stopped. The protocol ensures that a silo never commits
/// without having read all earlier commits.
///
/// Kafka enforces this. Each silo commits through a producer with its own transactional id, and any client that
/// initializes that id again fences the silo. Every takeover has five steps:
///
/// 1. *Revoke.* Read the changelog, and ask every other silo with a claim to release the partition. If that silo is
///    gone, fence it by initializing its transactional id, which also aborts its open transaction. See
///    ``OwnerFencing``.
/// 2. *Join* the silo's ``SharedProducer``. Initializing that producer has fenced every other process with the same
///    name. If such a process has a claim, wait for its lease to expire, unless it is known to have exited.
/// 3. *Claim.* Commit a record with the reserved key `\0claim/<silo>` that contains the silo's transactional id.
/// 4. *Restore.* Look up the end offset after the claim has committed, and read up to it. If this reveals new claims by
///    other silos, revoke them too, commit the claim again, and repeat this step.
/// 5. *Verify* that the silo's own claim still exists, delete the other claims, and start serving.
///
/// # Releasing a partition
///
/// A silo that releases a partition deletes its claim after its last commit, so it does not need to be fenced. It
/// replies *released* only when the outcome of all its commits to the partition is known, or when it has reinitialized
/// its producer since. This includes the commits of an abandoned takeover.
///
/// If the claim belongs to another process with the same name, the silo replies *released* only after Kafka has
/// accepted a record in the silo's own epoch. Until then, the other process may have fenced this one. The silo also
/// waits for the other process's lease to expire.
///
/// # Why the protocol is safe
///
/// Consider two silos that claim the same partition. The changelog orders their claims. The later silo reads the
/// earlier claim, unless a third silo has already revoked and deleted it. It revokes that claim, and only then looks up
/// the end offset to which it restores. It therefore restores everything that the earlier silo committed.
///
/// The earlier silo cannot commit under its claim again, because it has either released the partition or been fenced. A
/// fenced silo starts a new producer epoch, in which it owns nothing until it repeats the takeover.
///
/// A revocation covers only the claims that had been read when it was requested. A later claim by the same silo must be
/// revoked separately. A claim can be deleted only by its writer, or by a silo that has revoked it. If a deletion is in
/// flight while the writer claims again, the deletion is decided before step 5, because step 4 revokes the deleting
/// silo's claim.
///
/// A silo with a local store skips the records that were written while it was the owner (see ``PartitionStorage``).
/// That can hide another silo's claim, but not the claim under which that silo serves. Step 4 repeats a claim until all
/// other owners were revoked before it was written, and a checkpoint is always earlier than its owner's revocation.
///
/// Compaction is harmless, because each silo has its own key and no claim replaces that of another silo.
package struct PartitionClaims: Sendable {
    private struct Entry: Sendable {
        var claim: PartitionClaim
        var offset: Int64
    }

    private var entries: [String: Entry] = [:]
    /// The offset up to which each silo's claims have been revoked.
    private var revoked: [String: Int64] = [:]

    package init() {}

    /// Applies a claim record, or a tombstone if `claim` is `nil`. Call this method in changelog order.
    package mutating func apply(_ claim: PartitionClaim?, of silo: String, at offset: Int64) {
        entries[silo] = claim.map { Entry(claim: $0, offset: offset) }
    }

    /// Returns the claims of other silos that have not been revoked, sorted by silo name.
    package func previousOwners(of silo: String) -> [PartitionClaim] {
        entries.filter { $0.key != silo && $0.value.offset > revoked[$0.key, default: -1] }
            .sorted { $0.key < $1.key }.map(\.value.claim)
    }

    /// Records that a silo has released the partition or was fenced, which revokes its claims that have been read so
    /// far.
    package mutating func didRevoke(_ silo: String) {
        guard let entry = entries[silo] else { return }
        revoked[silo] = entry.offset
    }

    /// The silos whose claims have been revoked but not yet deleted.
    package var revokedSilos: [String] {
        revoked.keys.filter { silo in entries[silo].map { $0.offset <= revoked[silo, default: -1] } ?? false }.sorted()
    }

    /// Returns a silo's current claim.
    package func claim(of silo: String) -> PartitionClaim? { entries[silo]?.claim }

    /// Returns the changelog offset of a silo's current claim.
    package func offset(ofClaimOf silo: String) -> Int64? { entries[silo]?.offset }

    package var all: [PartitionClaim] { entries.values.map(\.claim) }

    /// The most recent claim of any silo.
    package var latest: PartitionClaim? { entries.values.max { $0.offset < $1.offset }?.claim }
}
