package import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords

/// The facts about a stored blob.
package struct BlobInfo: Codable, Sendable, Hashable {
    /// The size in bytes.
    package var size: Int
    package var mediaType: String
    package var name: String?
}

/// Counts the references to one blob, and has the blob deleted after the last one is gone.
///
/// A writer reserves the record before it writes to the store, and it writes before it commits a reference. A crash
/// between those steps leaves a record without references, which expires after the grace period.
///
/// If the same contents are stored again after they have expired, they get a new object key. A delayed deletion can
/// therefore never remove contents that are in use.
package struct BlobRecord: ErasableGrain, Codable {
    package static let type: GrainType = "blob-record"
    package static let hasSeveralUsers = false
    package static let access = AccessPolicy<Self>([
        .command(Reserve.self, requiring: [.run, .manage]),
        // Within a tenant, knowing a blob's id is the permission to read it.
        .query(Describe.self, requiring: .anyWorkflowAccess),
    ])

    /// The time for which a blob is still kept if its reminder is late. After an outage, references to it may be
    /// waiting in other partitions.
    private static let catchUpTime = Duration.minutes(10)
    private static let deletionRetryDelay = Duration.minutes(1)
    /// The grace period of a blob whose user or tenant was deleted.
    private static let erasedGracePeriod = Duration.seconds(1)

    /// The state of the blob's contents.
    struct Contents: Codable, Sendable {
        var info: BlobInfo
        var objectKey: String
    }

    private enum Removal: String, Codable {
        /// A reference was removed after the latest reservation.
        case released
        /// The blob's user or tenant was deleted after the latest upload.
        case erased
    }

    private var contents: Contents?
    /// The number of workflows and effect records that refer to the blob.
    private var references = 0
    /// The reason why the blob is no longer wanted, unless something refers to it again.
    private var removal: Removal?
    /// The owner id of the user who has uploaded the blob. Other blobs belong only to their tenant.
    private var owner: String?

    private var expiresAt: Timestamp?
    /// The keys of expired objects whose deletion has not been confirmed.
    private var garbage: [String] = []

    package init() {}

    package var listing: GrainListing? {
        contents == nil || removal == .erased ? nil : .erasable(owner: owner, at: Timestamp(millisecondsSinceEpoch: 0))
    }

    /// The reason why a blob still exists.
    package enum Use: Sendable {
        /// It was stored or reserved, and may be about to get a reference.
        case reserved
        case referenced
        /// Its last reference is gone, so it only waits for the end of its grace period.
        case released
    }

    /// The blob's key in the store and its use, or `nil` if the blob has expired.
    package var storedObject: (key: String, use: Use)? {
        let use: Use = references > 0 ? .referenced : removal == nil ? .reserved : .released
        return contents.map { ($0.objectKey, use) }
    }

    /// Keeps the blob for at least another grace period. With `info`, it creates the blob if necessary.
    struct Reserve: GrainCommand {
        typealias Reply = Contents?
        var info: BlobInfo?
        var owner: String?
    }

    /// Adds or removes references. Commands between grains are applied exactly once.
    struct Count: GrainCommand {
        typealias Reply = NoReply
        var change: Int
    }

    struct ConfirmDeletion: GrainCommand {
        typealias Reply = NoReply
        var objectKey: String
    }

    struct Describe: GrainQuery {
        struct Reply: Codable, Sendable {
            var contents: Contents?
            var references: Int
            var isErased: Bool
        }
    }

    static let essentialCommands: Set<String> = [Count.name, ConfirmDeletion.name, EraseData.name]

    package static let handlers = Handlers<Self> {
        Command(Reserve.self) { blob, reserve, turn in
            if blob.contents == nil, let info = reserve.info {
                let tenant = Tenant(owning: turn.key)
                let version = String(turn.now.millisecondsSinceEpoch, radix: 36)
                let key = "\(tenant == .none ? "_" : tenant.name)/\(turn.key.suffix(64))-\(version)"
                guard ObjectKey.namesBlob(key) else {
                    throw OrchestraError(
                        .invalidArgument, "\"\(tenant.name)\" is not a valid tenant name, so it cannot store blobs.",
                        nextStep: "Use 1 to 40 of the characters a-z 0-9 -.")
                }
                blob.contents = Contents(info: info, objectKey: key)
                try BlobUsage.add(max(info.size, BlobUsage.minimumSize), &turn)
            }
            if let info = reserve.info {
                blob.contents?.info = info
                blob.owner = reserve.owner
            }
            if reserve.info != nil || blob.removal == .released { blob.removal = nil }
            try blob.restartGracePeriod(&turn)
            return blob.contents
        }
        Command(Count.self) { blob, count, turn in
            blob.references += count.change
            if blob.removal != .erased { blob.removal = count.change < 0 ? .released : nil }
            try blob.restartGracePeriod(&turn)
            return NoReply()
        }
        Command(ConfirmDeletion.self) { blob, confirmation, turn in
            blob.garbage.removeAll { $0 == confirmation.objectKey }
            try blob.restartGracePeriod(&turn)
            return NoReply()
        }
        // Workflows that still refer to the blob keep it. Those of the deleted user are about to release it.
        Command(EraseData.self) { blob, erasure, turn in
            guard blob.isCovered(by: erasure.source) else { return NoReply() }
            blob.contents?.info.name = nil
            blob.owner = nil
            blob.removal = .erased
            try blob.restartGracePeriod(&turn)
            return NoReply()
        }
        Reminder("expire") { blob, turn in try blob.expire(&turn) }
        // This runs after the turn that expired the contents has committed, and repeats until the store confirms.
        Reminder("delete") { blob, turn in
            // A changed backup could name any object of the store.
            blob.garbage.removeAll { !ObjectKey.namesBlob($0) }
            for key in blob.garbage { turn.workflows.blobs.delete(key, record: turn.key) }
            if !blob.garbage.isEmpty { try turn.schedule("delete", at: turn.now + deletionRetryDelay) }
        }
        Query(Describe.self) { blob, _, _ in
            Describe.Reply(contents: blob.contents, references: blob.references, isErased: blob.removal == .erased)
        }
    }

    private func isCovered(by source: EraseData.Source) -> Bool {
        switch source {
        case .everything: true
        case .user(let owners): owner.map(owners.contains) ?? false
        case .workflow: false
        }
    }

    private mutating func restartGracePeriod(_ turn: inout Turn) throws {
        let period = removal == .erased ? BlobRecord.erasedGracePeriod : turn.workflows.blobs.gracePeriod
        expiresAt = references > 0 || contents == nil ? nil : turn.now + period
        if let expiresAt { try turn.schedule("expire", at: expiresAt) } else { turn.cancelReminder("expire") }
        if references == 0, contents == nil, garbage.isEmpty { turn.deleteState() }
    }

    private mutating func expire(_ turn: inout Turn) throws {
        guard let due = expiresAt, let expired = contents else { return }
        guard turn.now < due + .minutes(1) else {
            expiresAt = turn.now + BlobRecord.catchUpTime
            return try turn.schedule("expire", at: turn.now + BlobRecord.catchUpTime)
        }
        contents = nil
        expiresAt = nil
        garbage.append(expired.objectKey)
        try BlobUsage.add(-max(expired.info.size, BlobUsage.minimumSize), &turn)
        try turn.schedule("delete", at: turn.now + .seconds(1))
    }
}

/// Adds up the sizes of one tenant's blobs, so that the tenant's quota holds across the cluster. It also has the secret
/// that keeps the tenant's users from computing the ids of each other's uploads.
///
/// Writes that are in progress at the same time can together exceed the quota.
struct BlobUsage: BuiltInGrain, Codable {
    static let type: GrainType = "blob-usage"
    static let access = AccessPolicy<Self>([.command(CheckQuota.self, requiring: [.run, .manage])])
    /// The key of the grain inside each tenant.
    static let key = "blobs"
    /// The size that a smaller blob counts as, so that the quota also limits the number of blobs.
    static let minimumSize = 16 << 10

    /// The time for which a tenant without blobs keeps its secret, so that the retry of an upload gets the same id.
    private static let secretRetention = Duration.seconds(3_600)
    private static let expiryReminder = "expire"

    private var bytes = 0
    private var secret: String?

    /// Returns the tenant's secret, and creates it if necessary.
    struct GetSecret: GrainCommand {
        typealias Reply = String
    }

    struct Add: GrainCommand {
        typealias Reply = NoReply
        var bytes: Int
    }

    /// Fails with `quotaExceeded` if the tenant has no room for a blob of this size. It changes nothing.
    struct CheckQuota: GrainCommand {
        typealias Reply = NoReply
        var bytes: Int
    }

    static let handlers = Handlers<Self> {
        Command(Add.self) { usage, add, turn in
            usage.bytes += add.bytes
            try usage.expireIfUnused(&turn)
            return NoReply()
        }
        Command(GetSecret.self) { usage, _, turn in
            let secret = usage.secret ?? Hexadecimal.random(byteCount: 32)
            usage.secret = secret
            try usage.expireIfUnused(&turn)
            return secret
        }
        Reminder(expiryReminder) { usage, turn in
            if usage.bytes == 0 { turn.deleteState() }
        }
        Command(CheckQuota.self) { usage, check, turn in
            let limit = turn.workflows.blobs.quota(Tenant(owning: turn.key).name)
            guard usage.bytes + check.bytes > limit else { return NoReply() }
            throw OrchestraError(
                .quotaExceeded,
                "Storing \(check.bytes) more bytes would exceed the tenant's blob quota of \(limit) bytes. "
                    + "It already uses \(usage.bytes) bytes.",
                nextStep: "Wait until unused blobs have expired, or ask an operator to raise quota.tenant.blob.bytes.")
        }
    }

    private func expireIfUnused(_ turn: inout Turn) throws {
        // The sizes of blobs without a tenant are not added up, so their secret is kept.
        guard bytes == 0, Tenant(owning: turn.key) != .none else { return }
        try turn.schedule(BlobUsage.expiryReminder, at: turn.now + BlobUsage.secretRetention)
    }

    fileprivate static func add(_ bytes: Int, _ turn: inout Turn) throws {
        guard Tenant(owning: turn.key) != .none else { return }
        try turn.tell(Add(bytes: bytes), to: type, key: key)
    }
}
