import OrchestraCore
import OrchestraGrains
import Synchronization

/// The blob store of a ``TestCluster``.
final class MemoryBlobStore: BlobStore {
    private let objects = Mutex<[String: [UInt8]]>([:])

    var description: String { "memory" }
    var count: Int { objects.withLock { $0.count } }

    func write(_ bytes: [UInt8], to key: String) { objects.withLock { $0[key] = bytes } }
    func read(_ key: String) -> [UInt8]? { objects.withLock { $0[key] } }
    func contains(_ key: String) -> Bool { read(key) != nil }
    func delete(_ key: String) { objects.withLock { $0[key] = nil } }
}
