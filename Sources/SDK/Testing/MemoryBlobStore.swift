import OrchestraCore
import OrchestraGrains
import Synchronization

/// The blob store of a ``TestCluster``.
final class MemoryBlobStore: BlobStore {
    private let objects = Mutex<[ObjectKey: [UInt8]]>([:])

    var description: String { "memory" }
    var count: Int { objects.withLock { $0.count } }

    func write(_ bytes: [UInt8], to key: ObjectKey) { objects.withLock { $0[key] = bytes } }
    func read(_ key: ObjectKey) -> [UInt8]? { objects.withLock { $0[key] } }
    func contains(_ key: ObjectKey) -> Bool { read(key) != nil }
    func delete(_ key: ObjectKey) { objects.withLock { $0[key] = nil } }
}
