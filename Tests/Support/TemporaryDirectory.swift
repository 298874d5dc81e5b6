package import Foundation

/// An empty directory that is deleted with its contents when this object is deallocated.
package final class TemporaryDirectory: Sendable {
    package let url: URL

    package var path: String { url.path }

    package init() throws {
        url = FileManager.default.temporaryDirectory.appending(path: "orchestra-\(UUID().uuidString)")
        try FileManager.default.createDirectory(at: url, withIntermediateDirectories: true)
    }

    deinit {
        // A directory that is left behind affects no other test, because its name is unique.
        try? FileManager.default.removeItem(at: url)
    }
}

/// Runs `body` with an empty directory, and then deletes the directory.
package func withTemporaryDirectory<Value>(_ body: (URL) throws -> Value) throws -> Value {
    let directory = try TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    return try body(directory.url)
}

/// Runs `body` with an empty directory, and then deletes the directory.
package func withTemporaryDirectory<Value>(_ body: (URL) async throws -> Value) async throws -> Value {
    let directory = try TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    return try await body(directory.url)
}
