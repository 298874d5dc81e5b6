import Foundation
import OrchestraTestSupport
import Synchronization
import Testing

@testable import OrchestraTLS

/// Tests loading and reloading TLS files, and that errors identify the unusable file.
@Suite struct TLSContextTests {
    private func part(_ files: Certificates.Files) -> TLSError.Part? {
        #expect(throws: TLSError.self) { try TLSContext(.server, files) }?.part
    }

    @Test func identifiesMissingFile() throws {
        try withTemporaryDirectory { folder in
            let good = try Certificates.cluster(in: folder)
            let missing = folder.appending(path: "missing.pem").path
            var files = good
            files.certificate = missing
            #expect(part(files) == .certificate)
            files = good
            files.key = missing
            #expect(part(files) == .key)
            files = good
            files.trustRoots = missing
            #expect(part(files) == .trustRoots)
        }
    }

    @Test func identifiesFileWithWrongContent() throws {
        try withTemporaryDirectory { folder in
            let good = try Certificates.cluster(in: folder)
            var files = good
            files.certificate = good.key
            #expect(part(files) == .certificate)
            files = good
            files.key = good.certificate
            #expect(part(files) == .key)
            files = good
            files.trustRoots = good.key
            #expect(part(files) == .trustRoots)
        }
    }

    @Test func rejectsMismatchedKey() throws {
        try withTemporaryDirectory { folder in
            for files in try Certificates.mismatched(in: folder) { #expect(part(files) == .pair) }
        }
    }

    @Test(.timeLimit(.minutes(5))) func reloadsFilesAndReportsFailureOnce() async throws {
        let file = Mutex<Int?>(0)
        let readings = Mutex(0)
        let failures = Mutex(0)
        let contexts = try RenewedContexts(interval: .milliseconds(1)) { () throws(TLSError) in
            readings.withLock { $0 += 1 }
            guard let number = file.withLock({ $0 }) else { throw TLSError(.key, "half a fi") }
            return number
        } failed: { _ in
            failures.withLock { $0 += 1 }
        }
        func write(_ number: Int?) async throws {
            file.withLock { $0 = number }
            // Wait for several reloads, because one may have started before the change.
            let enough = readings.withLock { $0 } + 3
            while readings.withLock({ $0 }) < enough { try await Task.sleep(for: .milliseconds(1)) }
        }
        for number in 1...2 {
            try await write(nil)
            #expect(contexts.current == number - 1)
            #expect(failures.withLock { $0 } == number)
            try await write(number)
            #expect(contexts.current == number)
        }
    }

    /// The files may be on an unresponsive mount.
    @Test func reloadDoesNotBlockConnections() throws {
        let isReading = DispatchSemaphore(value: 0)
        let mayContinue = DispatchSemaphore(value: 0)
        let readings = Mutex(0)
        let contexts = try RenewedContexts(interval: .milliseconds(1)) { () throws(TLSError) in
            let number = readings.withLock { readings in
                readings += 1
                return readings
            }
            if number == 2 {
                isReading.signal()
                mayContinue.wait()
            }
            return number
        } failed: { _ in
        }
        isReading.wait()
        #expect(contexts.current == 1)
        mayContinue.signal()
    }

    @Test func filesAreNotReadForEachConnection() throws {
        try withTemporaryDirectory { folder in
            let files = try Certificates.cluster(in: folder)
            let contexts = try RenewedContexts { () throws(TLSError) in
                try TLSContext(publicCertificate: files.certificate, key: files.key)
            } failed: { _ in
            }
            #expect(contexts.current === contexts.current)
        }
    }

    /// OpenSSL must not prompt for the passphrase.
    @Test func rejectsEncryptedKey() throws {
        try withTemporaryDirectory { folder in
            let files = try Certificates.encrypted(in: folder)
            #expect(part(files) == .key)
        }
    }
}
