import Foundation
import OrchestraCore
import OrchestraSilo

/// The directories with the silos' local stores, which are real SQLite files.
///
/// Each process gets a copy of a predecessor's directory. That copy may be missing, truncated or out of date.
final class SimulatedDisks {
    private let root: String
    private var random: SeededGenerator
    /// The directories of the processes with each name, oldest first.
    private var directories: [String: [String]] = [:]
    private(set) var faults: [String: Int] = [:]

    init(seed: UInt64) {
        let memory = "/dev/shm"
        let parent =
            FileManager.default.isWritableFile(atPath: memory) ? memory : FileManager.default.temporaryDirectory.path
        root = "\(parent)/orchestra-simulation-\(UUID().uuidString)"
        random = SeededGenerator(seed: seed)
    }

    func delete() { try? FileManager.default.removeItem(atPath: root) }

    /// Returns the stores for a new process.
    func stores(for name: String) throws -> LocalStores {
        let earlier = directories[name, default: []]
        var stores = LocalStores(directory: "\(root)/\(name).\(earlier.count)")
        stores.isSimulated = true
        directories[name, default: []].append(stores.directory)
        guard let latest = earlier.last else { return stores }
        let fault = ["keepStore", "keepStore", "deleteStore", "truncateStore", "staleStore"][random.below(5)]
        let source = fault == "staleStore" ? earlier[random.below(earlier.count)] : latest
        faults[fault, default: 0] += 1
        guard fault != "deleteStore", FileManager.default.fileExists(atPath: source) else { return stores }
        try FileManager.default.copyItem(atPath: source, toPath: stores.directory)
        guard fault == "truncateStore" else { return stores }
        for file in try FileManager.default.subpathsOfDirectory(atPath: stores.directory).sorted()
        where file.contains("/") {
            let path = "\(stores.directory)/\(file)"
            let size = try FileManager.default.attributesOfItem(atPath: path)[.size] as? Int ?? 0
            if random.below(2) == 0 { truncate(path, off_t(Double(size) * random.fraction())) }
        }
        return stores
    }
}
