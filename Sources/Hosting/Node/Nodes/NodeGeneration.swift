import Foundation
import OrchestraCore

/// A node's generation is its start time, which distinguishes a restarted node from its predecessor.
enum NodeGeneration {
    /// Returns a node's next generation and stores it in the data directory.
    ///
    /// If the clock has moved backward since the last start, the result is the previous generation plus one. A new
    /// generation must never appear older than a generation that other nodes have seen.
    ///
    /// - Parameters:
    ///   - nodeID: The node's name, which must be valid in a file name.
    ///   - directory: The directory that stores the previous generation.
    ///   - now: The current wall-clock time.
    static func next(of nodeID: String, in directory: DataDirectory, now: Timestamp) throws(OrchestraError) -> Int64 {
        try directory.make(directory.nodeDirectory)
        let path = "\(directory.nodeDirectory)/\(nodeID).generation"
        // The file is missing at the first start. Without a readable file, the clock alone decides.
        let stored = (try? String(contentsOfFile: path, encoding: .utf8)).flatMap {
            Int64($0.trimmingCharacters(in: .whitespacesAndNewlines))
        }
        // `Int64.max` cannot be incremented. It is not a plausible start time either, so treat the file as corrupt.
        let lowest = stored.flatMap { $0 < .max ? $0 + 1 : nil } ?? 0
        let generation = max(now.millisecondsSinceEpoch, lowest)
        do {
            try "\(generation)\n".write(toFile: path, atomically: true, encoding: .utf8)
        } catch {
            throw OrchestraError(
                .badConfiguration, "Cannot write \(path): \(error.localizedDescription)",
                nextStep: "Make the file writable, or choose another directory with --data-dir.")
        }
        return generation
    }
}
