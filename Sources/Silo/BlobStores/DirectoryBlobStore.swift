import Foundation
package import OrchestraCore
package import OrchestraGrains

/// A blob store in a directory. Nodes on several machines need a network file system to share it.
package struct DirectoryBlobStore: BlobStore {
    private let root: URL

    package init(path: String) { root = URL(fileURLWithPath: path, isDirectory: true).standardizedFileURL }

    package var description: String { root.path }

    package func write(_ bytes: [UInt8], to key: ObjectKey) async throws(OrchestraError) {
        try await perform("write", key: key) { file in
            let directory = file.deletingLastPathComponent()
            try FileManager.default.createDirectory(
                at: directory, withIntermediateDirectories: true, attributes: [.posixPermissions: 0o700])
            // An atomic write flushes the file before it renames it. Flushing the directory makes the new name durable.
            try Data(bytes).write(to: file, options: .atomic)
            let descriptor = open(directory.path, O_RDONLY)
            defer { close(descriptor) }
            guard fsync(descriptor) == 0 else { throw POSIXError(POSIXErrorCode(rawValue: errno) ?? .EIO) }
        }
    }

    package func read(_ key: ObjectKey) async throws(OrchestraError) -> [UInt8]? {
        try await perform("read", key: key) { file in
            do { return Array(try Data(contentsOf: file)) } catch CocoaError.fileReadNoSuchFile { return nil }
        }
    }

    package func contains(_ key: ObjectKey) async throws(OrchestraError) -> Bool {
        try await perform("find", key: key) { FileManager.default.fileExists(atPath: $0.path) }
    }

    package func delete(_ key: ObjectKey) async throws(OrchestraError) {
        try await perform("delete", key: key) { file in
            // `FileManager` would also remove a directory, with all blobs of a tenant.
            let path = file.path
            guard unlink(path) == 0 || errno == ENOENT else {
                throw POSIXError(POSIXErrorCode(rawValue: errno) ?? .EIO)
            }
        }
    }

    /// Runs a blocking file operation outside Swift's cooperative threads.
    private func perform<Value: Sendable>(
        _ verb: String, key: ObjectKey, body: @escaping @Sendable (URL) throws -> Value
    ) async throws(OrchestraError) -> Value {
        let file = root.appending(path: key.path)
        do {
            return try await withCheckedThrowingContinuation { continuation in
                DispatchQueue.global().async { continuation.resume(with: Result { try body(file) }) }
            }
        } catch {
            throw OrchestraError(
                .unavailable, "Cannot \(verb) a blob in \(root.path): \(error.localizedDescription)",
                nextStep: "Check the directory's permissions and free space, or set blobs.url.", cause: error)
        }
    }
}
