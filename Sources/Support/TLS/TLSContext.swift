import OrchestraCOpenSSL

/// The TLS configuration that all client or all server connections share.
///
/// Connections between nodes use TLS 1.3 with mutual authentication and trust only the given roots. The caller is
/// responsible for checking the names in certificates. Session resumption is disabled.
package final class TLSContext: Sendable {
    /// The role of an endpoint in a connection.
    package enum Side: Sendable {
        /// The endpoint that opened the connection.
        case client
        /// The endpoint that accepted the connection.
        case server
    }

    let side: Side
    // Sharing is safe because OpenSSL reference-counts and locks the context, and this class never changes it after
    // `init`.
    nonisolated(unsafe) let pointer: OpaquePointer

    /// Creates a context for mutual TLS between nodes.
    ///
    /// - Parameters:
    ///   - side: The role of this endpoint.
    ///   - certificate: The path of a PEM file with this node's certificate, followed by any intermediate certificates.
    ///   - key: The path of a PEM file with the certificate's unencrypted private key.
    ///   - trustRoots: The path of a PEM file with the root certificates that sign the peers' certificates.
    package init(_ side: Side, certificate: String, key: String, trustRoots: String) throws(TLSError) {
        TLSContext.prepareLibrary()
        guard let pointer = SSL_CTX_new(side == .client ? TLS_client_method() : TLS_server_method()) else {
            throw .last(.library, otherwise: "OpenSSL is out of memory")
        }
        self.side = side
        self.pointer = pointer
        // From this point, `deinit` frees the context even if the initializer throws.
        try check(copenssl_require_tls13(pointer), part: .library, otherwise: "OpenSSL does not support TLS 1.3")
        copenssl_release_buffers(pointer)
        copenssl_cache_no_sessions(pointer)
        try allowOnlyFastKeyExchanges()
        try check(SSL_CTX_set_num_tickets(pointer, 0), part: .library, otherwise: "session tickets cannot be disabled")
        SSL_CTX_set_verify(pointer, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nil)
        try check(
            SSL_CTX_use_certificate_chain_file(pointer, certificate), part: .certificate,
            otherwise: "the file contains no certificate")
        try check(
            SSL_CTX_load_verify_file(pointer, trustRoots), part: .trustRoots,
            otherwise: "the file contains no certificate")
        try useKey(key)
    }

    /// Keeps OpenSSL usable while the process exits. Call it before libcurl or librdkafka use it.
    package static func prepareLibrary() {
        copenssl_keep_at_exit()
        ERR_clear_error()
    }

    /// Creates a context for a public server. It accepts TLS 1.2 and 1.3 and does not require client certificates.
    ///
    /// The parameters are paths of PEM files, as in ``init(_:certificate:key:trustRoots:)``.
    package init(publicCertificate certificate: String, key: String) throws(TLSError) {
        TLSContext.prepareLibrary()
        guard let pointer = SSL_CTX_new(TLS_server_method()) else {
            throw .last(.library, otherwise: "OpenSSL is out of memory")
        }
        side = .server
        self.pointer = pointer
        try check(copenssl_require_tls12(pointer), part: .library, otherwise: "OpenSSL does not support TLS 1.2")
        copenssl_release_buffers(pointer)
        copenssl_cache_no_sessions(pointer)
        try allowOnlyFastKeyExchanges()
        SSL_CTX_set_client_hello_cb(
            pointer,
            { connection, _, _ in
                TLSSession.owner(of: connection)?.measureNameLists()
                return SSL_CLIENT_HELLO_SUCCESS
            }, nil)
        try check(
            SSL_CTX_use_certificate_chain_file(pointer, certificate), part: .certificate,
            otherwise: "the file contains no certificate")
        try useKey(key)
    }

    /// Creates a context for connections to public servers. It accepts TLS 1.2 and 1.3, and trusts the system's roots.
    package static func publicClient() throws(TLSError) -> TLSContext {
        prepareLibrary()
        guard let pointer = SSL_CTX_new(TLS_client_method()) else {
            throw .last(.library, otherwise: "OpenSSL is out of memory")
        }
        let context = TLSContext(.client, taking: pointer)
        try context.check(
            copenssl_require_tls12(pointer), part: .library, otherwise: "OpenSSL does not support TLS 1.2")
        SSL_CTX_set_verify(pointer, SSL_VERIFY_PEER, nil)
        try context.check(
            SSL_CTX_set_default_verify_paths(pointer), part: .trustRoots, otherwise: "the system has no trusted roots")
        return context
    }

    /// Takes ownership of an existing OpenSSL context. Tests use this to supply other settings.
    init(_ side: Side, taking pointer: OpaquePointer) {
        self.side = side
        self.pointer = pointer
    }

    deinit { SSL_CTX_free(pointer) }

    /// Replaces OpenSSL's default groups. They include large finite fields, with which one unauthenticated message
    /// would occupy an event loop for a large part of a second.
    private func allowOnlyFastKeyExchanges() throws(TLSError) {
        let curves = "X25519:P-256:P-384"
        // The post-quantum group needs OpenSSL 3.5.
        if copenssl_set_groups(pointer, "X25519MLKEM768:" + curves) == 1 { return }
        ERR_clear_error()
        // A library in FIPS mode may not have X25519.
        if copenssl_set_groups(pointer, curves) == 1 { return }
        ERR_clear_error()
        try check(copenssl_set_groups(pointer, "P-256:P-384"), part: .library, otherwise: "OpenSSL has no usable curve")
    }

    private func useKey(_ path: String) throws(TLSError) {
        ERR_clear_error()
        guard let file = BIO_new_file(path, "r") else { throw .last(.key, otherwise: "no such file") }
        defer { BIO_free(file) }
        // Without a callback, OpenSSL would prompt for a passphrase on the terminal.
        guard let key = PEM_read_bio_PrivateKey(file, nil, { _, _, _, _ in -1 }, nil) else {
            throw .last(.key, otherwise: "the file contains no private key")
        }
        defer { EVP_PKEY_free(key) }
        try check(
            SSL_CTX_use_PrivateKey(pointer, key), part: .pair, otherwise: "the key does not match the certificate")
        // The previous call accepts a key whose algorithm differs from the certificate's.
        try check(SSL_CTX_check_private_key(pointer), part: .pair, otherwise: "the key does not match the certificate")
    }

    private func check(_ result: Int32, part: TLSError.Part, otherwise: String) throws(TLSError) {
        if result != 1 { throw .last(part, otherwise: otherwise) }
    }
}
