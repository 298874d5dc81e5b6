import Foundation
package import OrchestraCore
package import OrchestraGrains

/// The blob store of a program that is connected to the cluster, but is not one of its nodes.
///
/// Such a program needs neither the store's credentials nor libcurl, because a silo relays the contents in chunks.
package struct RelayedBlobStore: BlobStore {
    private let cluster: OrchestraClient

    package init(_ handler: any GrainCallHandler) { cluster = OrchestraClient(handler: handler) }

    package var description: String { "the blob store of the silos" }

    package func write(_ bytes: [UInt8], to key: ObjectKey) async throws(OrchestraError) {
        let transfer = UUID().uuidString
        for offset in stride(from: 0, to: max(bytes.count, 1), by: BlobTransfer.chunkSize) {
            let data = Data(bytes[offset..<min(offset + BlobTransfer.chunkSize, bytes.count)]).base64EncodedString()
            _ = try await send(
                BlobTransfer.Write(key: key.path, size: bytes.count, offset: offset, data: data), transfer)
        }
    }

    package func read(_ key: ObjectKey) async throws(OrchestraError) -> [UInt8]? {
        let transfer = UUID().uuidString
        var bytes: [UInt8] = []
        while let chunk = try await send(BlobTransfer.Read(key: key.path, offset: bytes.count), transfer) {
            bytes += Data(base64Encoded: chunk.data) ?? Data()
            if chunk.isLast { return bytes }
        }
        return nil
    }

    package func contains(_ key: ObjectKey) async throws(OrchestraError) -> Bool {
        try await send(BlobTransfer.Contains(key: key.path), UUID().uuidString)
    }

    package func delete(_ key: ObjectKey) async throws(OrchestraError) {
        throw OrchestraError(.forbidden, "Only silos delete blobs.")
    }

    private func send<Command: GrainCommand>(_ command: Command, _ transfer: String) async throws(OrchestraError)
        -> Command.Reply
    {
        do {
            return try await cluster.grain(BlobTransfer.self, key: transfer).send(command, timeout: .minutes(5))
        } catch {
            throw error.code == .outcomeUnknown ? BlobTransfer.interrupted : error
        }
    }
}

/// Holds the contents of one blob on a silo while a ``RelayedBlobStore`` sends or receives them.
struct BlobTransfer: InMemoryGrain, BuiltInGrain {
    static let type: GrainType = "blob-transfer"
    static let access = AccessPolicy<Self>.closed
    /// The number of bytes in one call.
    static let chunkSize = 1 << 20
    static let interrupted = OrchestraError(
        .unavailable, "The transfer of a blob was interrupted.", nextStep: "Try again.")

    /// The chunks that have been received, or all chunks of the object that is being read.
    private var chunks: [Data] = []

    struct Write: GrainCommand {
        typealias Reply = NoReply
        var key: String
        /// The size of the whole object. The object is stored when its last chunk arrives.
        var size: Int
        var offset: Int
        /// The chunk as base64.
        var data: String
    }

    struct Read: GrainCommand {
        struct Chunk: Codable, Sendable {
            var data: String
            var isLast: Bool
        }

        typealias Reply = Chunk?
        var key: String
        var offset: Int
    }

    struct Contains: GrainCommand {
        typealias Reply = Bool
        var key: String
    }

    static let handlers = Handlers<Self> {
        Command(Write.self) { transfer, write, turn in
            // A chunk can be repeated, and earlier chunks are lost if the grain has moved to another silo.
            let index = write.offset / chunkSize
            guard (0...transfer.chunks.count).contains(index), let data = Data(base64Encoded: write.data),
                write.offset + data.count <= TenantBlobs.maximumSize
            else { throw interrupted }
            transfer.chunks = transfer.chunks.prefix(index) + [data]
            guard write.offset + data.count >= write.size else { return NoReply() }
            try await store(for: write.key, turn).write(transfer.chunks.reduce(into: []) { $0 += $1 }, to: write.key)
            turn.deleteState()
            return NoReply()
        }
        Command(Read.self) { transfer, read, turn in
            if transfer.chunks.isEmpty {
                guard let bytes = try await store(for: read.key, turn).read(read.key) else {
                    turn.deleteState()
                    return nil
                }
                transfer.chunks = stride(from: 0, to: max(bytes.count, 1), by: chunkSize).map {
                    Data(bytes[$0..<min($0 + chunkSize, bytes.count)])
                }
            }
            let index = read.offset / chunkSize
            guard transfer.chunks.indices.contains(index) else { throw interrupted }
            let chunk = Read.Chunk(
                data: transfer.chunks[index].base64EncodedString(), isLast: index == transfer.chunks.count - 1)
            if chunk.isLast { turn.deleteState() }
            return chunk
        }
        Command(Contains.self) { _, contains, turn in
            turn.deleteState()
            return try await store(for: contains.key, turn).contains(contains.key)
        }
    }

    private static func store(for key: String, _ turn: InMemoryTurn) throws(OrchestraError) -> any BlobStore {
        guard ObjectKey.namesBlob(key), let store = turn.cluster.blobStore else {
            throw OrchestraError(.invalidArgument, "The silo has no blob store, or the object key is invalid.")
        }
        return store
    }
}
