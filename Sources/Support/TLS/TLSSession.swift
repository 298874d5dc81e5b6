package import NIOCore
import OrchestraCOpenSSL

/// The state of one TLS connection. It performs no I/O.
///
/// Pass bytes from the peer to ``receive(_:)``, and send the bytes from ``takeOutput(allocator:)`` to the peer. After
/// an error, the only valid operation is to retrieve the output, which contains an alert.
///
/// A server's session fails if its peer exceeds the limits of ``ControlTraffic``.
package final class TLSSession {
    /// The result of ``read(into:)``.
    package enum ReadResult: Equatable, Sendable {
        /// Plaintext was appended, and more may be available.
        case bytes
        /// All received data has been read.
        case needsInput
        /// The peer has sent `close_notify`.
        case closed
    }

    /// The maximum plaintext size of a TLS record, in bytes.
    private static let recordLength = 16 << 10
    /// The number of bytes to encrypt per call, which bounds the size of OpenSSL's output buffer.
    private static let writeLength = 4 * recordLength

    /// The memory that OpenSSL can keep for one byte of a handshake. It expands each entry of a list to a pointer.
    private static let handshakeExpansion = 8
    /// The memory that OpenSSL can keep for one byte of a list of names. It expands each name to several objects.
    private static let nameExpansion = 64
    /// The size up to which a buffer keeps its storage when it is empty, and that an ordinary handshake has, in bytes.
    private static let smallSize = 4 << 10
    /// The memory that OpenSSL allocates for the largest `ClientHello` as soon as its length has arrived, in bytes.
    private static let maximumHelloMemory = 176 << 10
    /// The index that OpenSSL reserves for the application's pointer in a connection's extra data.
    private static let ownerIndex: Int32 = 0

    let connection: OpaquePointer
    private let side: TLSContext.Side
    // The connection owns and frees both buffers.
    private var input: OpaquePointer
    private var output: OpaquePointer
    /// Whether the input buffer has held more than ``smallSize`` bytes.
    private var isInputEnlarged = false
    private var control = ControlTraffic()
    /// The number of bytes that were received until the handshake was complete.
    private var handshakeSize: Int?
    /// The size of the lists of names in the client's hello, in bytes. After a retry, it includes both hellos.
    private var nameListSize = 0

    /// Creates a session. Throws ``TLSError`` if OpenSSL is out of memory.
    package init(_ context: TLSContext) throws(TLSError) {
        ERR_clear_error()
        guard let connection = SSL_new(context.pointer) else {
            throw .last(.library, otherwise: "OpenSSL is out of memory")
        }
        guard let input = BIO_new(BIO_s_mem()), let output = BIO_new(BIO_s_mem()) else {
            // If only the second allocation failed, the first buffer leaks. The process is out of memory anyway.
            SSL_free(connection)
            throw .last(.library, otherwise: "OpenSSL is out of memory")
        }
        SSL_set_bio(connection, input, output)
        switch context.side {
        case .client: SSL_set_connect_state(connection)
        case .server: SSL_set_accept_state(connection)
        }
        self.connection = connection
        side = context.side
        self.input = input
        self.output = output
        // The session outlives its connection, so the connection does not need to retain it.
        guard SSL_set_ex_data(connection, TLSSession.ownerIndex, Unmanaged.passUnretained(self).toOpaque()) == 1 else {
            throw .last(.library, otherwise: "OpenSSL is out of memory")
        }
    }

    /// Returns the session that owns a connection, for use in OpenSSL's callbacks.
    static func owner(of connection: OpaquePointer?) -> TLSSession? {
        SSL_get_ex_data(connection, ownerIndex).map { Unmanaged<TLSSession>.fromOpaque($0).takeUnretainedValue() }
    }

    deinit { SSL_free(connection) }

    /// Requires the server's certificate to be valid for a host name or an IP address. Call it before the handshake.
    package func expect(host: String) throws(TLSError) {
        if X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(connection), host) == 1 { return }
        ERR_clear_error()
        guard SSL_set1_host(connection, host) == 1, copenssl_set_server_name(connection, host) == 1 else {
            throw .last(.library, otherwise: "\"\(host)\" is not a valid host name")
        }
    }

    /// The approximate memory that the peer has made the session use beyond that of an ordinary one, in bytes.
    package var excessMemory: Int {
        // OpenSSL keeps some parts of the handshake, such as the lists of algorithms and application protocols.
        let handshakeExcess = max((handshakeSize ?? control.bytesSinceApplicationData) - TLSSession.smallSize, 0)
        var size = handshakeExcess * TLSSession.handshakeExpansion + BIO_ctrl_pending(input)
        size += nameListSize * TLSSession.nameExpansion
        if SSL_get_state(connection) == TLS_ST_SR_CLNT_HELLO { size += TLSSession.maximumHelloMemory }
        let isReadingRecord = SSL_has_pending(connection) == 1 || String(cString: SSL_rstate_string(connection)) == "RB"
        if isReadingRecord { size += TLSSession.recordLength }
        return size
    }

    // MARK: Ciphertext

    /// Buffers ciphertext that was received from the peer.
    package func receive(_ bytes: ByteBuffer) throws(TLSError) {
        ERR_clear_error()
        var written = 0
        let result = bytes.withUnsafeReadableBytes { bytes in
            bytes.isEmpty ? 1 : BIO_write_ex(input, bytes.baseAddress, bytes.count, &written)
        }
        if result != 1 { throw .last(.library, otherwise: "OpenSSL cannot buffer \(bytes.readableBytes) bytes") }
        control.bytesSinceApplicationData += bytes.readableBytes
        if BIO_ctrl_pending(input) > TLSSession.smallSize { isInputEnlarged = true }
    }

    /// Checks the size of the peer's input when all of it has been processed, and frees the storage that it took.
    private func didProcessInput() throws(TLSError) {
        if side == .server { try control.checkSize() }
        guard isInputEnlarged, BIO_ctrl_pending(input) == 0, let empty = BIO_new(BIO_s_mem()) else { return }
        SSL_set0_rbio(connection, empty)
        input = empty
        isInputEnlarged = false
    }

    /// Removes and returns the bytes to send to the peer, or returns `nil` if there are none.
    package func takeOutput(allocator: ByteBufferAllocator) -> ByteBuffer? {
        let count = BIO_ctrl_pending(output)
        guard count > 0 else { return nil }
        var buffer = allocator.buffer(capacity: count)
        moveOutput(to: &buffer)
        return buffer
    }

    private func moveOutput(to buffer: inout ByteBuffer) {
        let count = BIO_ctrl_pending(output)
        guard count > 0 else { return }
        buffer.writeWithUnsafeMutableBytes(minimumWritableBytes: count) { target in
            var read = 0
            return BIO_read_ex(output, target.baseAddress, count, &read) == 1 ? read : 0
        }
        // A buffer never shrinks, so an idle connection would keep the storage of its largest write.
        guard count > TLSSession.smallSize, let empty = BIO_new(BIO_s_mem()) else { return }
        SSL_set0_wbio(connection, empty)
        output = empty
    }

    // MARK: Handshake

    /// Advances the handshake as far as the received data allows.
    ///
    /// - Returns: Whether the handshake is complete. A client completes it before the server verifies the client's
    ///   certificate, so a rejection appears later as an error from ``read(into:)``.
    /// - Throws: ``TLSError`` if the handshake fails.
    package func performHandshake() throws(TLSError) -> Bool {
        ERR_clear_error()
        let result = SSL_do_handshake(connection)
        if result == 1 {
            handshakeSize = handshakeSize ?? control.bytesSinceApplicationData - BIO_ctrl_pending(input)
            control.bytesSinceApplicationData = 0
            if side == .server { countControlMessages() }
            return true
        }
        guard SSL_get_error(connection, result) == SSL_ERROR_WANT_READ else { throw failure() }
        try didProcessInput()
        return false
    }

    /// Measures the certificate authorities and OCSP responders that the client lists. Call it during its hello.
    func measureNameLists() {
        for type in [TLSEXT_TYPE_certificate_authorities, TLSEXT_TYPE_status_request] {
            var bytes: UnsafePointer<UInt8>?
            var size = 0
            if SSL_client_hello_get0_ext(connection, UInt32(type), &bytes, &size) == 1 { nameListSize += size }
        }
    }

    /// Makes OpenSSL report the handshake messages and alerts that arrive from now on.
    private func countControlMessages() {
        SSL_set_msg_callback(connection) { isSent, _, contentType, _, _, connection, _ in
            guard isSent == 0, contentType == SSL3_RT_HANDSHAKE || contentType == SSL3_RT_ALERT else { return }
            TLSSession.owner(of: connection)?.control.messageCount += 1
        }
    }

    /// The URIs in the subject alternative names of the peer's certificate. They are available after the handshake.
    package var peerURIs: [String] {
        var names: [String] = []
        var buffer = [CChar](repeating: 0, count: 1024)
        var index: Int32 = 0
        while case let length = copenssl_peer_uri(connection, index, &buffer, Int32(buffer.count)), length >= 0 {
            if length > 0 {
                names.append(String(decoding: buffer[..<Int(length)].map(UInt8.init(bitPattern:)), as: UTF8.self))
            }
            index += 1
        }
        return names
    }

    // MARK: Plaintext

    /// Decrypts one record.
    package func read(into buffer: inout ByteBuffer) throws(TLSError) -> ReadResult {
        ERR_clear_error()
        var result: Int32 = 0
        let size = buffer.writeWithUnsafeMutableBytes(minimumWritableBytes: TLSSession.recordLength) { target in
            var read = 0
            result = SSL_read_ex(connection, target.baseAddress, TLSSession.recordLength, &read)
            return result == 1 ? read : 0
        }
        control.applicationDataSize += size
        try control.checkMessageCount()
        if result == 1 {
            control.bytesSinceApplicationData = 0
            return .bytes
        }
        switch SSL_get_error(connection, result) {
        case SSL_ERROR_WANT_READ:
            try didProcessInput()
            return .needsInput
        case SSL_ERROR_ZERO_RETURN: return .closed
        default: throw failure()
        }
    }

    /// Encrypts plaintext of any length. The handshake must be complete.
    ///
    /// - Returns: The ciphertext to send, preceded by any pending output.
    package func write(_ bytes: ByteBuffer, allocator: ByteBufferAllocator) throws(TLSError) -> ByteBuffer {
        control.applicationDataSize += bytes.readableBytes
        var rest = bytes
        var encrypted = allocator.buffer(capacity: bytes.readableBytes + bytes.readableBytes / 128 + 64)
        while let chunk = rest.readSlice(length: min(rest.readableBytes, TLSSession.writeLength)),
            chunk.readableBytes > 0
        {
            ERR_clear_error()
            var written = 0
            let result = chunk.withUnsafeReadableBytes {
                SSL_write_ex(connection, $0.baseAddress, $0.count, &written)
            }
            // A memory buffer accepts all data, so a partial write is an error.
            guard result == 1, written == chunk.readableBytes else { throw failure() }
            moveOutput(to: &encrypted)
        }
        return encrypted
    }

    /// Queues a `close_notify` alert. The handshake must be complete.
    package func close() {
        ERR_clear_error()
        // A result of 0 means that the peer has not sent its own `close_notify`, which is not required.
        _ = SSL_shutdown(connection)
    }

    private func failure() -> TLSError {
        let verdict = SSL_get_verify_result(connection)
        let error = TLSError.last(.connection, otherwise: "TLS failed")
        guard verdict != Int(X509_V_OK) else { return error }
        return TLSError(
            .connection, "\(error.message): \(String(cString: X509_verify_cert_error_string(verdict)))")
    }
}
