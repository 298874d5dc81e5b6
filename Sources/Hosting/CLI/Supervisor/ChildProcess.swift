import Foundation
import OrchestraCore
import OrchestraNode
import Subprocess
import Synchronization

#if canImport(System)
    import System
#else
    import SystemPackage
#endif

/// A child process of the supervisor, spawned from this program's own executable.
///
/// - The child has its own process group, so Ctrl-C reaches only the supervisor, which then stops the children in
///   order.
/// - The child's output goes to a pipe, which the supervisor copies to the child's log.
/// - The child's standard input is one end of a socket pair, on which the child reports readiness or failure. End of
///   file on this socket shows each side that the other has exited. See ``SupervisorLink``.
/// - The child inherits no other descriptors, and no ignored or blocked signals.
final class ChildProcess: Sendable {
    /// A message from the child, or the child's exit.
    enum Report: Sendable {
        case message(SupervisorLink.Message)
        /// The final report. The process has exited, and all of its output is in the log.
        case exited(ProcessExit)
    }

    private typealias Handle = Execution<FileDescriptorInput, SequenceOutput, CombinedErrorOutput>

    let pid: pid_t
    /// The running process, or `nil` once it may have been reaped. Its ID may then belong to another process.
    private let execution: Mutex<Handle?>

    private init(_ execution: Handle) {
        pid = execution.processIdentifier.value
        self.execution = Mutex(execution)
    }

    /// Starts a process.
    ///
    /// - Parameters:
    ///   - executable: The program to run. The default is this program, even if a new build has replaced its file.
    ///   - name: The child's name, which is used to name the thread that reads its messages.
    ///   - arguments: The arguments, excluding the program name.
    ///   - environment: The child's complete environment.
    ///   - log: The log that receives the child's standard output and standard error.
    ///   - report: A callback that can run on any thread. Its last call reports `exited`.
    static func spawn(
        executable: String = Platform.ownExecutable, name: String, arguments: [String],
        environment: [String: String] = ProcessInfo.processInfo.environment, log: ChildLog,
        report: @escaping @Sendable (Report) -> Void
    ) async throws(OrchestraError) -> ChildProcess {
        let configuration = configuration(executable: executable, arguments: arguments, environment: environment)
        let link = try LinkSockets()
        let start = OneShot<Result<ChildProcess, OrchestraError>>()
        // The task ends with the process. It is never cancelled, because that would kill the child out of order.
        Task {
            do {
                let result = try await Subprocess.run(
                    configuration, input: .fileDescriptor(link.childEnd, closeAfterSpawningProcess: false),
                    output: .sequence, error: .combinedWithOutput
                ) { execution in
                    let child = ChildProcess(execution)
                    start.resolve(.success(child))
                    let linkClosed = link.readMessages(from: name) { report(.message($0)) }
                    await copy(execution.standardOutput, to: log)
                    await linkClosed.value()
                    child.execution.withLock { $0 = nil }
                }
                report(.exited(ProcessExit(result.terminationStatus)))
            } catch {
                guard !start.isResolved else { return report(.exited(.notStarted("\(error)"))) }
                link.closeBothEnds()
                let failure = OrchestraError(
                    .unavailable, "Cannot start a process: \(error)",
                    nextStep: "Check the process and memory limits (ulimit -a).")
                start.resolve(.failure(failure))
            }
        }
        return try await start.value().get()
    }

    /// Sends a signal, unless the process has exited.
    func send(signal: Int32) {
        // Sending fails only if the process has just exited, which is reported separately.
        execution.withLock { _ = try? $0?.send(signal: Signal(rawValue: signal)) }
    }

    private static func configuration(
        executable: String, arguments: [String], environment: [String: String]
    ) -> Subprocess.Configuration {
        var options = PlatformOptions()
        options.processGroupID = 0
        let programName = executable == Platform.ownExecutable ? CommandLine.arguments.first ?? "orchestra" : executable
        return Subprocess.Configuration(
            executable: .path(FilePath(executable)),
            arguments: Arguments(executablePathOverride: programName, remainingValues: arguments),
            environment: .inherit.updating(changes(toReach: environment)), platformOptions: options)
    }

    /// Returns the differences from this process's environment. `Subprocess` rejects a name that begins with a digit,
    /// unless the variable is inherited.
    private static func changes(toReach environment: [String: String]) -> [Environment.Key: String?] {
        let inherited = ProcessInfo.processInfo.environment
        var changes: [Environment.Key: String?] = [:]
        for name in Set(inherited.keys).union(environment.keys) where inherited[name] != environment[name] {
            changes.updateValue(environment[name], forKey: Environment.Key(stringLiteral: name))
        }
        return changes
    }

    /// Copies a child's output to its log. It returns when the child exits, even if a grandchild still has the pipe.
    private static func copy(_ output: SubprocessOutputSequence, to log: ChildLog) async {
        do {
            for try await buffer in output { buffer.withUnsafeBytes { log.append($0) } }
        } catch {
            log.append("\nCannot read the output of the process: \(error)".utf8)
        }
        log.finishLine()
    }
}

extension ProcessExit {
    fileprivate init(_ status: TerminationStatus) {
        switch status {
        case .exited(let code): self = .code(code)
        case .signaled(let signal): self = .signal(signal)
        }
    }
}

/// The socket pair that links the supervisor to one child.
private struct LinkSockets: Sendable {
    let childEnd: FileDescriptor
    private let supervisorEnd: Int32

    init() throws(OrchestraError) {
        var ends: [Int32] = [-1, -1]
        guard socketpair(AF_UNIX, Platform.streamSocket | Platform.closeOnExec, 0, &ends) == 0 else {
            throw OrchestraError(
                .unavailable, "The socketpair system call failed: \(String(cString: strerror(errno))).",
                nextStep: "Raise the limit on open files (ulimit -n).")
        }
        supervisorEnd = ends[0]
        childEnd = FileDescriptor(rawValue: ends[1])
    }

    /// Reads the messages of a child that has started, on a new thread, and closes the sockets.
    ///
    /// - Returns: A value that is set after the last message, when the child has exited.
    func readMessages(from name: String, receive: @escaping @Sendable (SupervisorLink.Message) -> Void) -> OneShot<Void>
    {
        // The child has its own copy. Keeping this one open would prevent end of file.
        close(childEnd.rawValue)
        let end = OneShot<Void>()
        let thread = Thread {
            var buffer = [UInt8](repeating: 0, count: 4_096)
            var reader = SupervisorLink.MessageReader()
            while true {
                let count = read(supervisorEnd, &buffer, buffer.count)
                if count < 0, errno == EINTR { continue }
                guard count > 0 else { break }
                for message in reader.append(buffer[..<count]) { receive(message) }
            }
            close(supervisorEnd)
            end.resolve(())
        }
        thread.name = "link-\(name)"
        thread.start()
        return end
    }

    func closeBothEnds() {
        close(childEnd.rawValue)
        close(supervisorEnd)
    }
}
