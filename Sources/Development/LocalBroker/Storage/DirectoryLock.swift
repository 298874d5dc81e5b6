import Foundation
import OrchestraCore

/// An exclusive lock on a directory, held for the lifetime of this object.
///
/// The operating system releases the lock when the process exits.
final class DirectoryLock: Sendable {
    private let descriptor: Int32

    /// Acquires the lock without waiting.
    ///
    /// - Throws: ``OrchestraError`` with the code `unavailable` if the lock is already held, or `badConfiguration` if
    ///   the lock file cannot be opened.
    init(directory: String) throws(OrchestraError) {
        let path = directory + "/broker.lock"
        let descriptor = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else {
            throw OrchestraError(
                .badConfiguration, "Cannot open \(path): \(String(cString: strerror(errno))).",
                nextStep: "Choose a directory that the current user can write to.")
        }
        guard flock(descriptor, LOCK_EX | LOCK_NB) == 0 else {
            close(descriptor)
            throw OrchestraError(
                .unavailable, "Another broker is using the data directory \(directory).",
                nextStep: "Stop that broker, or choose another directory with --data-dir.")
        }
        // Assign the property last, because `deinit` closes the descriptor from this point on. With an earlier
        // assignment, the failure path would close the descriptor twice, and by then its number could belong to another
        // file.
        self.descriptor = descriptor
    }

    deinit { close(descriptor) }
}
