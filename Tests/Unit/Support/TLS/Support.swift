import Foundation
import NIOCore
import OrchestraTLS
import OrchestraTestSupport

let allocator = ByteBufferAllocator()

/// Writes the files of one kind of node into a folder.
typealias CertificateFiles = @Sendable (URL) throws -> Certificates.Files

extension TLSContext {
    convenience init(_ side: Side, _ files: Certificates.Files) throws {
        try self.init(side, certificate: files.certificate, key: files.key, trustRoots: files.trustRoots)
    }

    /// Returns a context with the certificates that `files` writes.
    static func make(_ side: Side, _ files: CertificateFiles) throws -> TLSContext {
        try withTemporaryDirectory { try TLSContext(side, files($0)) }
    }
}

/// A client and a server session, connected by a simulated network that can delay or modify bytes.
struct SessionPair {
    let client: TLSSession
    let server: TLSSession
    var isClientDone = false
    var isServerDone = false

    init(client: TLSContext, server: TLSContext) throws {
        self.client = try TLSSession(client)
        self.server = try TLSSession(server)
    }

    /// Creates sessions for two nodes of the same cluster.
    init() throws {
        try self.init(client: .make(.client, Certificates.cluster), server: .make(.server, Certificates.cluster))
    }

    /// Exchanges handshake messages until neither side has output.
    mutating func performHandshake(tamper: (inout ByteBuffer) -> Void = { _ in }) throws {
        isClientDone = try client.performHandshake()
        while true {
            var isQuiet = true
            if var flight = client.takeOutput(allocator: allocator) {
                isQuiet = false
                tamper(&flight)
                try server.receive(flight)
                if !isServerDone { isServerDone = try server.performHandshake() }
            }
            if var flight = server.takeOutput(allocator: allocator) {
                isQuiet = false
                tamper(&flight)
                try client.receive(flight)
                if !isClientDone { isClientDone = try client.performHandshake() }
            }
            if isQuiet { return }
        }
    }
}

extension TLSSession {
    /// Returns all received plaintext and the result of the last read.
    func readAll() throws -> (ByteBuffer, ReadResult) {
        var text = ByteBuffer()
        while true {
            let result = try read(into: &text)
            if result != .bytes { return (text, result) }
        }
    }

    func write(_ text: String) throws -> ByteBuffer {
        try write(ByteBuffer(string: text), allocator: allocator)
    }
}
