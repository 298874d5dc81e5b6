package import Foundation
package import OrchestraCore

/// The directory that holds the data of a single-machine cluster. A lock prevents two clusters from using it.
///
/// ```
/// .orchestra/
///   cluster.json    the addresses and process IDs of the running cluster
///   up.lock         held by the supervisor
///   broker/         the local broker's and registry's database
///   logs/           one file for each child
///   nodes/          the last generation of each node, and the lock of each silo
///   state/          the local stores of each silo
/// ```
package struct DataDirectory: Sendable {
    package let path: String

    package var clusterFile: String { path + "/cluster.json" }
    package var brokerDirectory: String { path + "/broker" }
    package var logDirectory: String { path + "/logs" }
    /// The directory with a folder of local stores for each silo.
    var stateDirectory: String { path + "/state" }
    var nodeDirectory: String { path + "/nodes" }
    private var lockFile: String { path + "/up.lock" }

    package init(path: String) {
        self.path = path.count > 1 && path.hasSuffix("/") ? String(path.dropLast()) : path
    }

    /// Creates the directory and any missing parents. Only the owner can read them, because the data includes agents'
    /// prompts.
    package func make(_ subdirectory: String? = nil) throws(OrchestraError) {
        do {
            try FileManager.default.createDirectory(
                atPath: subdirectory ?? path, withIntermediateDirectories: true, attributes: [.posixPermissions: 0o700])
        } catch {
            throw OrchestraError(
                .badConfiguration, "Cannot create the directory \(subdirectory ?? path): \(error.reason).",
                nextStep: "Choose a writable directory with --data-dir.")
        }
    }

    /// Acquires the cluster lock. The operating system releases it when the process exits, even after a crash.
    ///
    /// - Throws: ``OrchestraError`` with `conflict` while another process holds it.
    package func lock() throws(OrchestraError) -> DataDirectoryLock {
        let file = open(lockFile, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard file >= 0 else {
            throw OrchestraError(
                .badConfiguration, "Cannot write to \(path): \(String(cString: strerror(errno))).",
                nextStep: "Choose a writable directory with --data-dir.")
        }
        guard Self.acquireLock(file) else {
            close(file)
            let holder = (try? ClusterState.read(from: self)).map { " (process \($0.pid))" } ?? ""
            throw OrchestraError(
                .conflict, "A cluster is already running in \(path)\(holder).",
                nextStep: "Use that cluster, stop it with Ctrl-C, or choose another --data-dir.")
        }
        return DataDirectoryLock(file: file)
    }

    /// Acquires a silo's lock and records its generation in the lock file. The next process that acquires the lock then
    /// knows that this generation has exited.
    ///
    /// - Returns: The lock and the most recent generations that held it, or `nil` if another process holds the lock or
    ///   the file system does not support locks.
    func lock(silo: String, generation: Int64) -> (lock: DataDirectoryLock, ended: [Int64])? {
        let file = open(lockFile(ofSilo: silo), O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard file >= 0 else { return nil }
        let lock = DataDirectoryLock(file: file)
        guard flock(file, LOCK_EX | LOCK_NB) == 0 else { return nil }
        // Keep several generations, because a process can exit before it has claimed all of its predecessor's
        // partitions.
        var slots = [Int64](repeating: 0, count: 32)
        let size = slots.count * MemoryLayout<Int64>.size
        guard pread(file, &slots, size, 0) >= 0, pwrite(file, [generation] + slots, size, 0) == size else { return nil }
        return (lock, slots.filter { $0 != 0 })
    }

    /// Returns the directories with the local stores of silos that are not running.
    func stateDirectoriesOfStoppedSilos() -> [String] {
        let silos = (try? FileManager.default.contentsOfDirectory(atPath: stateDirectory)) ?? []
        return silos.filter { Self.isHeld(lockFile(ofSilo: $0)) == false }.map { "\(stateDirectory)/\($0)" }
    }

    private func lockFile(ofSilo silo: String) -> String { "\(nodeDirectory)/\(silo).lock" }

    /// Retries briefly, because commands such as `run` test the lock by acquiring it.
    private static func acquireLock(_ file: Int32) -> Bool {
        for attempt in 0..<10 {
            if attempt > 0 { usleep(20_000) }
            if flock(file, LOCK_EX | LOCK_NB) == 0 { return true }
        }
        return false
    }

    /// Whether a cluster is currently running in this directory.
    var isLocked: Bool { Self.isHeld(lockFile) == true }

    /// Returns whether a process holds the lock of a file, or `nil` if the file cannot be opened.
    private static func isHeld(_ path: String) -> Bool? {
        let file = open(path, O_RDWR | O_CLOEXEC)
        guard file >= 0 else { return nil }
        defer { close(file) }
        return flock(file, LOCK_SH | LOCK_NB) != 0
    }
}

/// Holds a lock in a ``DataDirectory`` until this object is deallocated.
package final class DataDirectoryLock: Sendable {
    private let file: Int32

    fileprivate init(file: Int32) {
        self.file = file
    }

    deinit {
        close(file)
    }
}

/// The description of a running cluster that is written to `cluster.json` and printed by `up --json`.
package struct ClusterState: Codable, Sendable, Equatable {
    /// Whether every process has become ready at least once.
    var ready: Bool
    package var kafka: String
    package var registry: String
    package var gateways: [String]
    package var silos: [String]
    /// The admin URL of each process, by name. Gateways serve `GET /metrics` at their own address instead.
    var admin: [String: String]
    /// The IDs of the running child processes, by name. A child that is being restarted is not included.
    var pids: [String: Int32]
    /// The supervisor's process ID.
    var pid: Int32
    package var dataDirectory: String

    package init(
        ready: Bool, kafka: String, registry: String, gateways: [String], silos: [String], admin: [String: String],
        pids: [String: Int32], pid: Int32, dataDirectory: String
    ) {
        self.ready = ready
        self.kafka = kafka
        self.registry = registry
        self.gateways = gateways
        self.silos = silos
        self.admin = admin
        self.pids = pids
        self.pid = pid
        self.dataDirectory = dataDirectory
    }

    /// Returns the state as one line of JSON with sorted keys.
    package func json() throws -> Data {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        return try encoder.encode(self)
    }

    /// Replaces `cluster.json` atomically, so that readers never see a partial file.
    package func write(to directory: DataDirectory) throws {
        try json().write(to: URL(fileURLWithPath: directory.clusterFile), options: .atomic)
    }

    static func read(from directory: DataDirectory) throws -> ClusterState {
        try JSONDecoder().decode(
            ClusterState.self, from: Data(contentsOf: URL(fileURLWithPath: directory.clusterFile)))
    }

    /// Returns the state of the cluster in a data directory, or `nil` if none is running or it is still starting.
    package static func ifRunning(on directory: DataDirectory) -> ClusterState? { try? running(on: directory) }

    /// Returns the state of the cluster that is running in a data directory.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if no cluster is running or the cluster is still starting.
    package static func running(on directory: DataDirectory) throws(OrchestraError) -> ClusterState {
        guard directory.isLocked else {
            throw OrchestraError(
                .unavailable, "No cluster is running in \(directory.path).",
                nextStep: "Start one with `\(programName) up`, or select another with --data-dir, --gateway or --silo.")
        }
        guard let state = try? read(from: directory) else {
            throw OrchestraError(
                .unavailable, "The cluster in \(directory.path) is still starting.",
                nextStep: "Try again when `up` reports that it is ready.")
        }
        return state
    }
}
