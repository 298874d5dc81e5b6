import Foundation
import OrchestraTestSupport
import Testing

/// Runs `Tests/Conformance/registry_conformance.py` against an in-process registry. The script uses Confluent's client.
@Suite(.timeLimit(.minutes(5))) struct ConformanceTests {
    @Test("passes the conformance checks with Confluent's client")
    func confluentClient() async throws {
        let python = projectRoot.appendingPathComponent(".venv/bin/python")
        try #require(
            FileManager.default.isExecutableFile(atPath: python.path),
            "\(python.path) is missing. Run scripts/setup --tests to install Confluent's client.")
        try await withTemporaryDirectory { folder in
            try await RunningRegistry.run(in: folder) { client in
                let report = folder.appendingPathComponent("report")
                let status = try await run(
                    python, ["Tests/Conformance/registry_conformance.py", "--registry", client.url], output: report)
                let text = try String(contentsOf: report, encoding: .utf8)
                #expect(status == 0, "\(text)")
                #expect(text.contains("checks passed"), "\(text)")
            }
        }
    }

    /// Runs a program and returns its exit status.
    private func run(_ program: URL, _ arguments: [String], output: URL) async throws -> Int32 {
        try Data().write(to: output)
        let file = try FileHandle(forWritingTo: output)
        defer { try? file.close() }
        let process = Process()
        process.executableURL = program
        process.arguments = arguments
        process.currentDirectoryURL = projectRoot
        process.standardOutput = file
        process.standardError = file
        return try await withCheckedThrowingContinuation { continuation in
            process.terminationHandler = { continuation.resume(returning: $0.terminationStatus) }
            do { try process.run() } catch { continuation.resume(throwing: error) }
        }
    }
}
