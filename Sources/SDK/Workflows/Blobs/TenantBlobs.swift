package import OrchestraCore
package import OrchestraGrains

/// Reads and writes the blobs of one tenant.
package struct TenantBlobs: Sendable {
    /// The maximum size of a blob, in bytes: 100 MiB.
    package static let maximumSize = 100 << 20
    /// The timeout of calls to a blob's record. It allows for the failover of a silo.
    private static let callTimeout = Duration.seconds(30)
    /// The size up to which the JSON values of a text do not count against an account, in bytes.
    private static let uncountedSizeOfValues = 64 << 10
    /// Keeps one tenant from using all of this process's connections to the store, of which S3's client has 1,024.
    private static let storeQueues = TenantQueues(concurrency: 256)

    fileprivate let cluster: OrchestraClient
    fileprivate let tenant: Tenant

    /// Whether the client has a store.
    package var isAvailable: Bool { cluster.blobStore != nil }

    /// Stores some contents. They are kept for the grace period, and then for as long as a workflow refers to them.
    ///
    /// - Parameter owner: The owner id of the user who uploads it. Other users get another id for the same contents
    ///   and cannot compute this one. The deletion of this user removes the blob.
    /// - Returns: The blob's id.
    /// - Throws: ``OrchestraError`` with `tooLarge`, `quotaExceeded` or `unavailable`.
    package func write(
        _ contents: [UInt8], mediaType: String, name: String? = nil, owner: String? = nil
    ) async throws(OrchestraError) -> String {
        guard contents.count <= TenantBlobs.maximumSize else {
            throw OrchestraError(
                .tooLarge, "The value has \(contents.count) bytes, and the limit is \(TenantBlobs.maximumSize).",
                nextStep: "Split it into smaller values.")
        }
        let info = BlobInfo(
            size: contents.count, mediaType: mediaType.truncated(toBytes: 200), name: name?.truncated(toBytes: 500))
        try requireStore()
        let salt = if let owner { "\(try await secret()) \(owner)" } else { "" }
        let id = BlobID.of(contents, salt: "\(salt)\n\(info.mediaType)\n\(info.name ?? "")")
        let known = try await describe(id)
        var stored = known.contents
        if stored == nil, tenant != .none {
            _ = try await call { () throws(OrchestraError) in
                try await cluster.grain(BlobUsage.self, key: tenant.key(BlobUsage.key))
                    .send(BlobUsage.CheckQuota(bytes: contents.count), timeout: TenantBlobs.callTimeout)
            }
        }
        // A referenced blob needs no reservation, because it is kept for the grace period after its last reference.
        if stored == nil || known.references <= 0 || known.isErased {
            stored = try await reserve(id, BlobRecord.Reserve(info: info, owner: owner))
        }
        guard let key = stored?.objectKey else { throw missing(id) }
        try await withStore { store throws(OrchestraError) in
            if try await !store.contains(key) { try await store.write(contents, to: key) }
        }
        return id
    }

    /// Checks that a blob exists, and keeps it for another grace period, so that a workflow can refer to it.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` if the tenant has no such blob.
    package func keep(_ id: String) async throws(OrchestraError) -> BlobInfo {
        _ = try await info(of: id)
        // A backup has the record of a released blob, but not its contents.
        guard let contents = try await reserve(id, BlobRecord.Reserve()),
            try await withStore({ store throws(OrchestraError) in try await store.contains(contents.objectKey) })
        else { throw missing(id) }
        return contents.info
    }

    /// Returns a blob's size, media type and name.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` if the tenant has no such blob.
    package func info(of id: String) async throws(OrchestraError) -> BlobInfo {
        guard let info = try await describe(id).contents?.info else { throw missing(id) }
        return info
    }

    /// Returns a blob's contents.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` if the tenant has no such blob, with `unavailable` if this
    ///   node's store does not have it, and the errors of ``BlobMemoryBudget/Account/reserve(_:)``.
    package func read(_ id: String) async throws(OrchestraError) -> [UInt8] {
        try requireStore()
        guard let contents = try await describe(id).contents else { throw missing(id) }
        try await cluster.blobAccount?.reserve(contents.info.size)
        let bytes = try await withStore { store throws(OrchestraError) in try await store.read(contents.objectKey) }
        guard let bytes, bytes.count == contents.info.size else {
            throw OrchestraError(
                .unavailable, "The blob \(id) is missing from this node's blob store, or is damaged.",
                nextStep: "Give all nodes the same blobs.url. The `doctor` command checks this.")
        }
        return bytes
    }

    /// Returns the text, or a ``BlobReference`` to it if it is too large for a record.
    ///
    /// A client without a store returns the text unchanged, and the limits of records then apply.
    ///
    /// - Throws: The errors of ``write(_:mediaType:name:owner:)``, and ``OrchestraError`` with `invalidArgument` if the
    ///   client has no store and a reader would mistake the text for a reference.
    package func offload(_ text: String) async throws(OrchestraError) -> String {
        guard BlobReference.isNeeded(for: text) else { return text }
        guard isAvailable else {
            guard BlobReference(text) != nil else { return text }
            throw OrchestraError(
                .invalidArgument,
                "The value has the form of a blob reference, which a client without a blob store cannot send.",
                nextStep: "Get the client from a node or from OrchestraClient.connect(to:).")
        }
        let contents = Array(text.utf8)
        return try BlobReference.text(id: await write(contents, mediaType: "text/plain"), contents: contents)
    }

    package func offload(_ payload: Payload) async throws(OrchestraError) -> Payload {
        Payload(text: try await offload(payload.text), isJSON: payload.isJSON)
    }

    /// Returns the text that a ``BlobReference`` stands for. Any other text is returned unchanged.
    ///
    /// The caller may decode the text, so the JSON values in a tenant's text count against the client's account.
    package func resolve(_ text: String) async throws(OrchestraError) -> String {
        var resolved = text
        if let reference = BlobReference(text) {
            resolved = String(decoding: try await read(reference.id), as: UTF8.self)
        }
        guard tenant != .none, let account = cluster.blobAccount else { return resolved }
        let sizeOfValues = JSONMeasurement.decodedSize(ofText: resolved) - resolved.utf8.count
        if sizeOfValues > TenantBlobs.uncountedSizeOfValues { try await account.reserve(sizeOfValues) }
        return resolved
    }

    private func secret() async throws(OrchestraError) -> String {
        try await call { () throws(OrchestraError) in
            // Users may not read the secret. It goes only into a digest.
            try await cluster.asApplication.grain(BlobUsage.self, key: tenant.key(BlobUsage.key))
                .send(BlobUsage.GetSecret(), timeout: TenantBlobs.callTimeout)
        }
    }

    private func describe(_ id: String) async throws(OrchestraError) -> BlobRecord.Describe.Reply {
        try await call { () throws(OrchestraError) in
            try await record(id).query(BlobRecord.Describe(), timeout: TenantBlobs.callTimeout).value
        }
    }

    private func reserve(_ id: String, _ command: BlobRecord.Reserve) async throws(OrchestraError) -> BlobRecord
        .Contents?
    {
        try await call { () throws(OrchestraError) in
            try await record(id).send(command, timeout: TenantBlobs.callTimeout)
        }
    }

    /// Reports a call without a response as `unavailable`, because all calls to blob records are safe to retry.
    private func call<Reply>(_ body: () async throws(OrchestraError) -> Reply) async throws(OrchestraError) -> Reply {
        do {
            return try await body()
        } catch {
            guard [.deadlineExceeded, .outcomeUnknown].contains(error.code) else { throw error }
            throw OrchestraError(.unavailable, error.message, cause: error)
        }
    }

    private func record(_ id: String) throws(OrchestraError) -> GrainReference<BlobRecord> {
        guard BlobID.isValid(id) else { throw missing(id) }
        return try cluster.grain(BlobRecord.self, key: tenant.key(id))
    }

    /// Uses the store when it is the turn of this operation among those of its tenant.
    private func withStore<Value>(
        _ operation: (any BlobStore) async throws(OrchestraError) -> Value
    ) async throws(OrchestraError) -> Value {
        let store = try requireStore()
        let result = try await TenantBlobs.storeQueues.runUnlessCancelled(for: tenant) { () throws(OrchestraError) in
            try await operation(store)
        }
        guard let result else { throw OrchestraError(.unavailable, "The wait for the blob store was cancelled.") }
        return result
    }

    @discardableResult
    private func requireStore() throws(OrchestraError) -> any BlobStore {
        guard let store = cluster.blobStore else {
            throw OrchestraError(
                .unimplemented, "The value is in the blob store, but this client has no access to that store.",
                nextStep: "Get the client from a node or from OrchestraClient.connect(to:).")
        }
        return store
    }

    private func missing(_ id: String) -> OrchestraError {
        OrchestraError(
            .notFound, "There is no blob \"\(id.prefix(100))\".",
            nextStep: "Upload it again. A blob expires if no workflow refers to it.")
    }
}

extension OrchestraClient {
    /// Returns the blobs of the tenant that owns a workflow or grain.
    package func blobs(of key: String) -> TenantBlobs {
        TenantBlobs(cluster: acrossTenants, tenant: Tenant(owning: key))
    }

    /// The blobs of the client's tenant.
    package var blobs: TenantBlobs { TenantBlobs(cluster: acrossTenants, tenant: tenant ?? .none) }
}
