import Foundation
import OrchestraBlobStores
import OrchestraCore
import OrchestraGrains
import OrchestraTestSupport
import Testing

/// Tests that no key reaches anything outside its store.
@Suite(.timeLimit(.minutes(5))) struct BlobKeyTests {
    @Test(arguments: ["../outside", "acme/../../outside", "./../outside", "", "..", "acme/"])
    func directoryStoreStaysInsideItsDirectory(_ key: String) async throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let folder = temporary.path
        try "original".write(toFile: "\(folder)/outside", atomically: true, encoding: .utf8)
        let store = DirectoryBlobStore(path: "\(folder)/blobs")
        try await store.write([1], to: "acme/kept")

        let errors = [
            await #expect(throws: OrchestraError.self) { _ = try await store.read(key) },
            await #expect(throws: OrchestraError.self) { _ = try await store.contains(key) },
            await #expect(throws: OrchestraError.self) { try await store.write([2], to: key) },
            await #expect(throws: OrchestraError.self) { try await store.delete(key) },
        ]
        #expect(errors.allSatisfy { $0?.code == .invalidArgument })
        #expect(try String(contentsOfFile: "\(folder)/outside", encoding: .utf8) == "original")
        #expect(try await store.read("acme/kept") == [1])
    }

    @Test func directoryStoreNeverDeletesATenantsDirectory() async throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let folder = temporary.path
        let store = DirectoryBlobStore(path: folder)
        try await store.write([1], to: "acme/kept")
        await #expect(throws: OrchestraError.self) { try await store.delete("acme") }
        #expect(try await store.read("acme/kept") == [1])
    }

    @Test(arguments: ["../other-bucket/object", "acme/%2e%2e", "acme/object?acl", "acme/object#", ""])
    func s3StoreSendsNoRequestForAnInvalidKey(_ key: String) async {
        let store = S3BlobStore(location: "bucket", endpoint: "http://127.0.0.1:1", region: "test", credentials: nil)
        let error = await #expect(throws: OrchestraError.self) { try await store.delete(key) }
        #expect(error?.code == .invalidArgument)
    }
}
