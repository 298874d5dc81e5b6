import Glibc
import OrchestraDigest
import Testing

struct ExitTests {
    /// A handshake may be under way on another thread. What is registered first runs last: after whatever OpenSSL does at exit.
    @Test func codesCanBeMadeWhileTheProcessExits() async {
        await #expect(processExitsWith: .success) {
            atexit { _ = HMACSHA256.code(for: [1], key: [2]) }
            _ = HMACSHA256.code(for: [1], key: [2])
            exit(0)
        }
    }
}
