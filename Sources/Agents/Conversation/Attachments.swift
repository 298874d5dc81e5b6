public import OrchestraCore
public import OrchestraGrains
public import OrchestraModels
package import OrchestraWorkflows

extension OrchestraClient {
    /// Moves an attachment's contents to the blob store of the client's tenant.
    ///
    /// The blob is kept for a day (`blobs.grace.period`), and then for as long as a workflow or an effect record
    /// mentions its id. An id in the state of an application's grain does not keep it.
    ///
    /// - Parameter attachment: An attachment with up to 100 MiB of data.
    /// - Returns: An attachment that refers to the blob. Its `blobID` is the blob's id. A URL is returned unchanged.
    /// - Throws: `OrchestraError` with `tooLarge`, `quotaExceeded` or `unavailable`, or with `notFound` if the
    ///   attachment refers to a blob that does not exist.
    public func upload(_ attachment: Attachment) async throws(OrchestraError) -> Attachment {
        try await blobs.store(attachment, owner: caller.ownerID)
    }

    /// Returns the contents of a blob of the client's tenant.
    ///
    /// - Parameter id: The blob's id, such as one that a model has passed to a tool.
    /// - Throws: `OrchestraError` with `notFound` if the tenant has no such blob, or with `unavailable`.
    public func download(blob id: String) async throws(OrchestraError) -> [UInt8] { try await blobs.read(id) }

    /// Returns the contents of an attachment.
    ///
    /// - Throws: `OrchestraError` with `invalidArgument` for an attachment that is only a URL, and the errors of
    ///   ``download(blob:)``.
    public func download(_ attachment: Attachment) async throws(OrchestraError) -> [UInt8] {
        switch attachment.source {
        case .data(let bytes): return bytes
        case .blob(let id): return try await download(blob: id)
        case .url: throw OrchestraError(.invalidArgument, "The attachment is a URL, which Orchestra does not fetch.")
        }
    }
}

extension ToolContext {
    /// Returns the images and files in the conversation so far, oldest first.
    ///
    /// Read their contents with `cluster.download(_:)`.
    ///
    /// - Throws: `OrchestraError` if the transcript cannot be read.
    public func attachments() async throws(OrchestraError) -> [Attachment] {
        try await cluster.transcript(in: conversationID).messages.flatMap(\.attachments)
    }
}

extension TenantBlobs {
    /// Returns an attachment that a message can refer to. Data is moved to the store, and a blob is checked.
    ///
    /// - Parameter owner: The owner id of the user who uploads it. Other users get another id for the same contents,
    ///   and the deletion of this user removes the blob.
    package func store(_ attachment: Attachment, owner: String? = nil) async throws(OrchestraError) -> Attachment {
        switch attachment.source {
        case .data(let bytes) where isAvailable:
            let id = try await write(bytes, mediaType: attachment.mediaType, name: attachment.name, owner: owner)
            return Attachment(.blob(id), mediaType: attachment.mediaType, name: attachment.name)
        case .blob(let id):
            let info = try await keep(id)
            return Attachment(.blob(id), mediaType: info.mediaType, name: attachment.name ?? info.name)
        case .data, .url: return attachment
        }
    }
}

extension [Attachment] {
    /// The size of the attachments in memory, in bytes. It does not include the contents of blobs.
    package var totalSize: Int {
        reduce(0) { size, attachment in
            let sourceSize =
                switch attachment.source {
                case .data(let bytes): bytes.count
                case .blob(let text), .url(let text): text.utf8.count
                }
            return size + sourceSize + attachment.mediaType.utf8.count + (attachment.name?.utf8.count ?? 0)
        }
    }
}
