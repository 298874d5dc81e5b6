import Glibc
import OrchestraCOpenSSL
import OrchestraTLS
import Testing

struct ExitTests {
    /// Other threads may be using it. What is registered first runs last: after whatever OpenSSL does at exit.
    @Test func theLibraryIsNotTakenDownWhileTheProcessExits() async {
        await #expect(processExitsWith: .success) {
            atexit { if SSL_CTX_new(TLS_server_method()) == nil { _exit(1) } }
            _ = try? TLSContext(publicCertificate: "missing.pem", key: "missing.pem")
            exit(0)
        }
    }
}
