import Foundation
import NIOCore
import OrchestraCOpenSSL
import OrchestraTestSupport
import Testing

@testable import OrchestraTLS

/// Tests TLS sessions without a network.
@Suite struct TLSSessionTests {
    @Test func exchangesDataInBothDirections() throws {
        var pair = try SessionPair()
        try pair.performHandshake()
        #expect(pair.isClientDone && pair.isServerDone)
        try pair.server.receive(pair.client.write("from the client"))
        try pair.client.receive(pair.server.write("from the server"))
        #expect(try pair.server.readAll() == (ByteBuffer(string: "from the client"), .needsInput))
        #expect(try pair.client.readAll() == (ByteBuffer(string: "from the server"), .needsInput))
    }

    /// A handshake record that has only the header of a `ClientHello` of 128 KiB.
    private static let announcedHello = ByteBuffer(bytes: [0x16, 3, 1, 0, 4, 1, 2, 0, 0])

    @Test func anOrdinarySessionHasNoExcessMemory() throws {
        var pair = try SessionPair()
        try pair.performHandshake()
        try pair.server.receive(pair.client.write(String(repeating: "a", count: 200_000)))
        #expect(try pair.server.readAll().0.readableBytes == 200_000)
        #expect(pair.server.excessMemory == 0)
    }

    @Test func anAnnouncedClientHelloCountsBeforeItArrives() throws {
        let server = try SessionPair().server
        try server.receive(TLSSessionTests.announcedHello)
        #expect(try !server.performHandshake())
        #expect(server.excessMemory > 128 << 10)
    }

    @Test func aHandshakeCannotBeOfAnySize() throws {
        let server = try SessionPair().server
        let record = ByteBuffer(bytes: [0x16, 3, 1, 0x40, 0] + [UInt8](repeating: 0, count: 0x4000))
        try server.receive(TLSSessionTests.announcedHello)
        try server.receive(record)
        #expect(try !server.performHandshake())
        try server.receive(record)
        #expect(throws: TLSError.self) { try server.performHandshake() }
    }

    @Test func aClientCanUpdateItsKeysOnlyInProportionToItsTraffic() throws {
        var pair = try SessionPair()
        try pair.performHandshake()
        func updateKeys(times: Int) throws {
            for _ in 0..<times {
                SSL_key_update(pair.client.connection, SSL_KEY_UPDATE_NOT_REQUESTED)
                try pair.server.receive(pair.client.write("a"))
                _ = try pair.server.readAll()
            }
        }
        try updateKeys(times: 64)
        _ = try pair.server.write(String(repeating: "a", count: 2 << 20))
        try updateKeys(times: 2)
        #expect(throws: TLSError.self) { try updateKeys(times: 1) }
    }

    /// Returns a client without a certificate that offers the given groups, and a public server.
    private func publicPair(groups: String = "X25519") throws -> SessionPair {
        let client = try #require(SSL_CTX_new(TLS_client_method()))
        try #require(copenssl_set_groups(client, groups) == 1 && copenssl_require_tls13(client) == 1)
        let server = try withTemporaryDirectory { folder in
            let files = try Certificates.cluster(in: folder)
            return try TLSContext(publicCertificate: files.certificate, key: files.key)
        }
        return try SessionPair(client: TLSContext(.client, taking: client), server: server)
    }

    @Test(arguments: [("X25519", true), ("P-256", true), ("P-384", true), ("P-521", false), ("ffdhe8192", false)])
    func aServerAcceptsOnlyFastKeyExchanges(group: String, isAccepted: Bool) throws {
        var pair = try publicPair(groups: group)
        let result = Result { try pair.performHandshake() }
        #expect(pair.isServerDone == isAccepted, "\(result)")
    }

    @Test func theNamesInAClientHelloCountAsTheObjectsThatTheyBecome() throws {
        var pair = try publicPair()
        for _ in 0..<500 {
            let certificate = try #require(X509_new())
            defer { X509_free(certificate) }
            try #require(SSL_add1_to_CA_list(pair.client.connection, certificate) == 1)
        }
        try pair.performHandshake()
        #expect(pair.isServerDone)
        #expect(pair.server.excessMemory > 500 * 200)
    }

    @Test func acceptsInputOneByteAtATime() throws {
        let pair = try SessionPair()
        var isClientDone = try pair.client.performHandshake()
        var isServerDone = false
        for _ in 0..<4 {
            var flight = pair.client.takeOutput(allocator: allocator) ?? ByteBuffer()
            while let byte = flight.readSlice(length: 1) {
                try pair.server.receive(byte)
                if !isServerDone { isServerDone = try pair.server.performHandshake() }
            }
            flight = pair.server.takeOutput(allocator: allocator) ?? ByteBuffer()
            while let byte = flight.readSlice(length: 1) {
                try pair.client.receive(byte)
                if !isClientDone { isClientDone = try pair.client.performHandshake() }
            }
        }
        #expect(isClientDone && isServerDone)
        var record = try pair.client.write("whole")
        var text = ByteBuffer()
        while let byte = record.readSlice(length: 1) {
            #expect(text.readableBytes == 0)
            try pair.server.receive(byte)
            _ = try pair.server.read(into: &text)
        }
        #expect(String(buffer: text) == "whole")
    }

    @Test func largeWritesArriveWhole() throws {
        var pair = try SessionPair()
        try pair.performHandshake()
        let text = ByteBuffer(bytes: (0..<3_000_001).map { UInt8(truncatingIfNeeded: $0 &* 31) })
        try pair.server.receive(pair.client.write(text, allocator: allocator))
        #expect(try pair.server.readAll() == (text, .needsInput))
        #expect(try pair.client.write(ByteBuffer(), allocator: allocator).readableBytes == 0)
    }

    @Test func reportsCloseNotify() throws {
        var pair = try SessionPair()
        try pair.performHandshake()
        try pair.server.receive(pair.client.write("the last words"))
        pair.client.close()
        try pair.server.receive(try #require(pair.client.takeOutput(allocator: allocator)))
        #expect(try pair.server.readAll() == (ByteBuffer(string: "the last words"), .closed))
    }

    // MARK: Untrusted peers

    @Test(arguments: [Certificates.stranger, Certificates.distrustful] as [CertificateFiles])
    func rejectsServerWithDifferentAuthority(files: CertificateFiles) throws {
        var pair = try SessionPair(
            client: .make(.client, Certificates.cluster), server: .make(.server, files))
        try expectRejection(&pair)
    }

    @Test(arguments: [Certificates.stranger, Certificates.distrustful] as [CertificateFiles])
    func rejectsClientWithDifferentAuthority(files: CertificateFiles) throws {
        var pair = try SessionPair(
            client: .make(.client, files), server: .make(.server, Certificates.cluster))
        try expectRejection(&pair)
    }

    @Test func rejectsClientWithoutCertificate() throws {
        let context = try #require(SSL_CTX_new(TLS_client_method()))
        var pair = try SessionPair(
            client: TLSContext(.client, taking: context), server: .make(.server, Certificates.cluster))
        #expect { try pair.performHandshake() } throws: { "\($0)".contains("peer did not return a certificate") }
        #expect(!pair.isServerDone)
    }

    @Test func rejectsOlderTLSVersions() throws {
        let context = try #require(SSL_CTX_new(TLS_client_method()))
        SSL_CTX_ctrl(context, SSL_CTRL_SET_MAX_PROTO_VERSION, Int(TLS1_2_VERSION), nil)
        var pair = try SessionPair(
            client: TLSContext(.client, taking: context), server: .make(.server, Certificates.cluster))
        #expect { try pair.performHandshake() } throws: { "\($0)".contains("unsupported protocol") }
        #expect(!pair.isServerDone)
    }

    /// Checks that one side rejects the other's certificate and that the other side receives the alert.
    private func expectRejection(_ pair: inout SessionPair) throws {
        let error = #expect(throws: TLSError.self) { try pair.performHandshake() }
        #expect(error?.part == .connection)
        #expect(error?.message.contains("certificate verify failed") == true, "\(error as Any)")
        #expect(!pair.isServerDone)
        let sides = [(pair.client, pair.server), (pair.server, pair.client)]
        let alerts = sides.compactMap { from, to in from.takeOutput(allocator: allocator).map { ($0, to) } }
        #expect(alerts.count == 1)
        for (alert, to) in alerts {
            let received = #expect(throws: TLSError.self) {
                try to.receive(alert)
                _ = try to.readAll()
            }
            #expect(received?.message.contains("alert unknown ca") == true, "\(received as Any)")
        }
    }

    // MARK: Invalid input

    @Test func rejectsTamperedRecord() throws {
        for index in [0, 3, 5, 12] {
            var pair = try SessionPair()
            try pair.performHandshake()
            var record = try pair.client.write("honest")
            record.setInteger(record.getInteger(at: index, as: UInt8.self)! ^ 0x40, at: index)
            // A record with a corrupted length is not verified until enough bytes have arrived.
            record.writeBytes([UInt8](repeating: 0, count: 1 << 15))
            try pair.server.receive(record)
            #expect(throws: TLSError.self, "byte \(index)") { try pair.server.readAll() }
        }
    }

    @Test func randomBytesNeverCompleteHandshake() throws {
        let context = try TLSContext.make(.server, Certificates.cluster)
        var random = RandomBytes(state: 20_261_122)
        for _ in 0..<500 {
            let server = try TLSSession(context)
            let noise = (0..<Int.random(in: 1...600, using: &random)).map { _ in
                UInt8.random(in: 0 ... .max, using: &random)
            }
            try server.receive(ByteBuffer(bytes: noise))
            do { #expect(try !server.performHandshake()) } catch { #expect(error.part == .connection) }
        }
    }

    /// After a bit flip, the handshake either fails or never completes.
    @Test func tamperedHandshakeNeverCompletes() throws {
        let client = try TLSContext.make(.client, Certificates.cluster)
        let server = try TLSContext.make(.server, Certificates.cluster)
        var random = RandomBytes(state: 7)
        for _ in 0..<300 {
            var pair = try SessionPair(client: client, server: server)
            var hasChanged = false
            do {
                try pair.performHandshake { flight in
                    guard !hasChanged else { return }
                    hasChanged = true
                    // Skip the record header, because its version field is not verified.
                    let index = Int.random(in: 5..<flight.readableBytes, using: &random)
                    let bit = UInt8.random(in: 0..<8, using: &random)
                    flight.setInteger(flight.getInteger(at: index, as: UInt8.self)! ^ (1 << bit), at: index)
                }
                #expect(!pair.isServerDone && !pair.isClientDone)
            } catch {
                #expect(!pair.isServerDone)
            }
        }
    }
}

/// A SplitMix64 generator, which produces the same numbers in every run.
struct RandomBytes: RandomNumberGenerator {
    var state: UInt64

    mutating func next() -> UInt64 {
        state &+= 0x9e37_79b9_7f4a_7c15
        var mixed = state
        mixed = (mixed ^ (mixed >> 30)) &* 0xbf58_476d_1ce4_e5b9
        mixed = (mixed ^ (mixed >> 27)) &* 0x94d0_49bb_1331_11eb
        return mixed ^ (mixed >> 31)
    }
}
