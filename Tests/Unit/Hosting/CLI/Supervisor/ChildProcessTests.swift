import Foundation
import Orchestra
import OrchestraCore
import OrchestraTestSupport
import Synchronization
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests the inherited state, the messages and the exit status of real child processes.
@Suite struct ChildProcessTests {
    private final class Reports: Sendable {
        let messages = Mutex<[SupervisorLink.Message]>([])
        let exit = Mutex<ProcessExit?>(nil)

        func record(_ report: ChildProcess.Report) {
            switch report {
            case .message(let message): messages.withLock { $0.append(message) }
            case .exited(let status): exit.withLock { $0 = status }
            }
        }
    }

    /// Runs a shell script, calls `whileRunning`, and waits until the script exits.
    private func run(
        _ script: String, whileRunning: (ChildProcess, ChildLog, Reports) async throws -> Void = { _, _, _ in }
    ) async throws -> (exit: ProcessExit, log: [String], messages: [SupervisorLink.Message]) {
        let directory = try TemporaryDirectory()
        let log = try ChildLog(path: directory.path + "/child.log")
        let reports = Reports()
        let child = try await ChildProcess.spawn(
            executable: "/bin/sh", name: "test", arguments: ["-c", script], log: log, report: reports.record)
        try await whileRunning(child, log, reports)
        try await eventually("end of the script \(script)") { reports.exit.withLock { $0 != nil } }
        return (try #require(reports.exit.withLock { $0 }), log.lastLines(20), reports.messages.withLock { $0 })
    }

    @Test func startsDespiteVariableWhoseNameBeginsWithDigit() async throws {
        setenv("2FA_TEST", "value", 1)
        defer { unsetenv("2FA_TEST") }
        #expect(try await run("exit 0").exit == .code(0))
    }

    @Test func logsOutputWithoutTrailingNewline() async throws {
        let result = try await run("echo one; echo two >&2; printf three")
        #expect(result.exit == .code(0))
        #expect(result.log == ["one", "two", "three"])
    }

    /// A node's standard output is a pipe, and buffered output would be lost in a crash.
    @Test func standardOutputIsLineBuffered() throws {
        let pipe = Pipe()
        fflush(nil)
        let before = dup(STDOUT_FILENO)
        dup2(pipe.fileHandleForWriting.fileDescriptor, STDOUT_FILENO)
        StandardOutput.enableLineBuffering()
        print("here")
        dup2(before, STDOUT_FILENO)
        close(before)
        try pipe.fileHandleForWriting.close()
        #expect(String(decoding: pipe.fileHandleForReading.availableData, as: UTF8.self).contains("here\n"))
    }

    @Test func distinguishesExitStatusFromSignal() async throws {
        #expect(try await run("exit 3").exit == .code(3))
        #expect(try await run("kill -KILL $$").exit == .signal(9))
    }

    @Test func deliversMessagesAndIgnoresInvalidLines() async throws {
        let result = try await run(
            #"echo '{"ready":{"kafka":"h:1"}}' >&0; echo nonsense >&0; echo '{"failed":"port taken"}' >&0"#)
        #expect(result.messages == [.ready(["kafka": "h:1"]), .failed("port taken")])
    }

    #if os(Linux)
        @Test func childHasOwnProcessGroupAndNoExtraDescriptors() async throws {
            let held = open("/dev/null", O_RDONLY | O_CLOEXEC)
            defer { close(held) }
            let result = try await run("cut -d ' ' -f 5 /proc/$$/stat; echo $$; ls /proc/$$/fd")
            try #require(result.log.count > 2)
            #expect(result.log[0] == result.log[1])
            // A shell may use descriptors from 10 upward internally.
            let descriptors = result.log[2...].compactMap { Int($0) }.filter { $0 < 10 }
            #expect(descriptors == [0, 1, 2])
        }
    #endif

    @Test func terminatedChildReportsSignal() async throws {
        let result = try await run("echo up; exec sleep 600") { child, log, _ in
            try await eventually("first line") { log.lastLines(1) == ["up"] }
            child.send(signal: SIGTERM)
        }
        #expect(result.exit == .signal(15))
    }

    @Test func childThatClosedItsOutputCanBeTerminated() async throws {
        let result = try await run(#"exec >&- 2>&-; echo '{"ready":{}}' >&0; exec sleep 600"#) { child, _, reports in
            try await eventually("ready message") { reports.messages.withLock { !$0.isEmpty } }
            child.send(signal: SIGTERM)
        }
        #expect(result.exit == .signal(15))
    }

    @Test func grandchildWithTheOutputPipeDoesNotDelayTheExit() async throws {
        let result = try await run("sleep 600 </dev/null & echo $!")
        let grandchild = try #require(result.log.first.flatMap { pid_t($0) })
        kill(grandchild, SIGKILL)
        #expect(result.exit == .code(0))
    }

    @Test func missingExecutableIsAnError() async throws {
        let directory = try TemporaryDirectory()
        let log = try ChildLog(path: directory.path + "/child.log")
        let error = await #expect(throws: OrchestraError.self) {
            try await ChildProcess.spawn(
                executable: directory.path + "/missing", name: "test", arguments: [], log: log, report: { _ in })
        }
        #expect(error?.code == .unavailable)
    }

    @Test func decodesMessagesSplitAtAnyByte() {
        let bytes = Array("{\"ready\":{}}\n{\"failed\":\"x\"}\n".utf8)
        for cut in 0...bytes.count {
            var reader = SupervisorLink.MessageReader()
            let messages = reader.append(bytes[..<cut]) + reader.append(bytes[cut...])
            #expect(messages == [.ready([:]), .failed("x")])
        }
    }
}
