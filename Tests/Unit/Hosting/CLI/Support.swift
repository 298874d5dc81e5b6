import Foundation
import Testing

/// A temporary directory that is deleted when this object is deallocated.
final class TemporaryDirectory: Sendable {
    let path: String

    init() throws {
        path = FileManager.default.temporaryDirectory.path + "/orchestra-\(UUID().uuidString)"
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
    }

    deinit {
        try? FileManager.default.removeItem(atPath: path)
    }
}

struct TimeoutError: Error, CustomStringConvertible {
    var description: String
}

/// Waits until a condition holds. Throws after ten seconds, with `what` in the error message.
func eventually(_ what: String, _ condition: () -> Bool) async throws {
    let deadline = ContinuousClock.now + .seconds(10)
    while !condition() {
        guard ContinuousClock.now < deadline else { throw TimeoutError(description: "Timed out after 10 s: \(what)") }
        try await Task.sleep(for: .milliseconds(10))
    }
}
