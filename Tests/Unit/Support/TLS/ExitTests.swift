import Foundation
import OrchestraCOpenSSL
import OrchestraTLS
import Testing

struct ExitTests {
    /// Other threads may still use OpenSSL during exit. Exit handlers run in reverse order, so this one runs after
    /// OpenSSL's.
    @Test func openSSLRemainsUsableDuringExit() async {
        await #expect(processExitsWith: .success) {
            atexit { if SSL_CTX_new(TLS_server_method()) == nil { _exit(1) } }
            _ = try? TLSContext(publicCertificate: "missing.pem", key: "missing.pem")
            exit(0)
        }
    }
}
