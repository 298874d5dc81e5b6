import Foundation
import OrchestraCore
import OrchestraNode
import Synchronization

/// A child process of the supervisor, spawned from this program's own executable.
///
/// - The child has its own process group, so Ctrl-C reaches only the supervisor, which then stops the children in
///   order.
/// - The child's output goes to a pipe, which the supervisor copies to the child's log.
/// - The descriptor ``SupervisorLink/descriptor`` is one end of a socket pair, on which the child reports readiness or
///   failure. End of file on this socket shows each side that the other has exited.
///
/// Foundation's `Process` is unsuitable, because its children inherit descriptors and ignored signals, and it cannot
/// set a process group.
final class ChildProcess: Sendable {
    /// A message from the child, or the child's exit.
    enum Report: Sendable {
        case message(SupervisorLink.Message)
        /// The final report. The process has exited, and all of its output is in the log.
        case exited(ProcessExit)
    }

    let pid: pid_t
    /// Whether the process has been reaped. Its ID may then belong to another process and must not be signalled.
    private let isReaped = Mutex(false)

    private init(pid: pid_t) {
        self.pid = pid
    }

    /// The file that this process runs, even if its path has been overwritten by a new build since.
    static let ownExecutable = Platform.ownExecutable

    /// Starts a process.
    ///
    /// - Parameters:
    ///   - executable: The program to run. The default is this program.
    ///   - name: The child's name, which is used to name the thread that monitors it.
    ///   - arguments: The arguments, excluding the program name.
    ///   - environment: The child's complete environment.
    ///   - log: The log that receives the child's standard output and standard error.
    ///   - report: A callback that runs on the monitoring thread. Its last call reports `exited`.
    static func spawn(
        executable: String = ownExecutable, name: String, arguments: [String],
        environment: [String: String] = ProcessInfo.processInfo.environment, log: ChildLog,
        report: @escaping @Sendable (Report) -> Void
    ) throws(OrchestraError) -> ChildProcess {
        let output = try DescriptorPair.pipe()
        let control = try DescriptorPair.socketPair()
        let pid: pid_t
        do {
            pid = try posixSpawn(
                executable, arguments: arguments, environment: environment, output: output.second,
                control: control.second)
        } catch {
            output.closeBoth()
            control.closeBoth()
            throw error
        }
        // The child has its own copies. Keeping these open would prevent end of file.
        close(output.second)
        close(control.second)
        let child = ChildProcess(pid: pid)
        let thread = Thread {
            let watch = ChildWatch(output: output.first, control: control.first, log: log)
            watch.run { report(.message($0)) }
            report(.exited(child.reap()))
        }
        thread.name = "watch-\(name)"
        thread.start()
        return child
    }

    /// Sends a signal, unless the process has been reaped.
    func send(signal: Int32) {
        isReaped.withLock { isReaped in
            guard !isReaped else { return }
            kill(pid, signal)
        }
    }

    /// Waits for the process to exit, and then reaps it under the lock that ``send(signal:)`` uses.
    private func reap() -> ProcessExit {
        var information = siginfo_t()
        while waitid(P_PID, id_t(pid), &information, WEXITED | WNOWAIT) < 0, errno == EINTR {}
        return isReaped.withLock { isReaped in
            isReaped = true
            var status: Int32 = 0
            while waitpid(pid, &status, 0) < 0 {
                guard errno == EINTR else { return .notStarted("waitpid: \(String(cString: strerror(errno)))") }
            }
            return ProcessExit(waitStatus: status)
        }
    }

    /// Prevents children from inheriting this process's other descriptors, such as locks, port reservations, other
    /// children's pipes and inherited files. Swift cannot access glibc's `posix_spawn_file_actions_addclosefrom_np`.
    private static func keepOpenFilesFromChildren() {
        let names = (try? FileManager.default.contentsOfDirectory(atPath: Platform.openFilesDirectory)) ?? []
        for file in names.compactMap({ Int32($0) }) where file > STDERR_FILENO {
            _ = fcntl(file, F_SETFD, FD_CLOEXEC)
        }
    }

    private static func posixSpawn(
        _ executable: String, arguments: [String], environment: [String: String], output: Int32, control: Int32
    ) throws(OrchestraError) -> pid_t {
        #if os(Linux)
            var actions = posix_spawn_file_actions_t()
            var attributes = posix_spawnattr_t()
        #else
            var actions: posix_spawn_file_actions_t? = nil
            var attributes: posix_spawnattr_t? = nil
        #endif
        posix_spawn_file_actions_init(&actions)
        defer { posix_spawn_file_actions_destroy(&actions) }
        posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0)
        posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO)
        posix_spawn_file_actions_adddup2(&actions, output, STDERR_FILENO)
        posix_spawn_file_actions_adddup2(&actions, control, SupervisorLink.descriptor)

        posix_spawnattr_init(&attributes)
        defer { posix_spawnattr_destroy(&attributes) }
        let flags = POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETSIGMASK
        posix_spawnattr_setflags(&attributes, Int16(flags))
        posix_spawnattr_setpgroup(&attributes, 0)
        // The child would inherit ignored and blocked signals, which would prevent it from being stopped.
        var signals = sigset_t()
        sigemptyset(&signals)
        posix_spawnattr_setsigmask(&attributes, &signals)
        for signal in [SIGINT, SIGTERM, SIGHUP, SIGPIPE, SIGQUIT] { sigaddset(&signals, signal) }
        posix_spawnattr_setsigdefault(&attributes, &signals)

        keepOpenFilesFromChildren()
        let programName = executable == ownExecutable ? CommandLine.arguments.first ?? "orchestra" : executable
        var argumentPointers = ([programName] + arguments).map { strdup($0) } + [nil]
        defer { argumentPointers.forEach { free($0) } }
        var variables = environment.map { strdup("\($0.key)=\($0.value)") } + [nil]
        defer { variables.forEach { free($0) } }
        var pid: pid_t = 0
        let status = posix_spawn(&pid, executable, &actions, &attributes, &argumentPointers, &variables)
        guard status == 0 else {
            throw OrchestraError(
                .unavailable, "Cannot start a process: \(String(cString: strerror(status))).",
                nextStep: "Check the process and memory limits (ulimit -a).")
        }
        return pid
    }
}

/// Two connected descriptors that no other child inherits.
private struct DescriptorPair {
    var first: Int32
    var second: Int32

    static func pipe() throws(OrchestraError) -> DescriptorPair {
        let pair = try make("pipe") { Foundation.pipe($0) }
        // Only one task spawns processes, so no child can inherit these descriptors before the flag is set.
        for file in [pair.first, pair.second] { _ = fcntl(file, F_SETFD, FD_CLOEXEC) }
        return pair
    }

    static func socketPair() throws(OrchestraError) -> DescriptorPair {
        let type = Platform.streamSocket | Platform.closeOnExec
        return try make("socketpair") { socketpair(AF_UNIX, type, 0, $0) }
    }

    private static func make(
        _ name: String, _ body: (UnsafeMutablePointer<Int32>) -> Int32
    ) throws(OrchestraError) -> DescriptorPair {
        var descriptors: [Int32] = [-1, -1]
        guard descriptors.withUnsafeMutableBufferPointer({ body($0.baseAddress!) }) == 0 else {
            throw OrchestraError(
                .unavailable, "The \(name) system call failed: \(String(cString: strerror(errno))).",
                nextStep: "Raise the limit on open files (ulimit -n).")
        }
        return DescriptorPair(first: descriptors[0], second: descriptors[1])
    }

    func closeBoth() {
        close(first)
        close(second)
    }
}

/// Copies a child's output to its log and decodes its messages until the child exits.
private struct ChildWatch {
    let output: Int32
    let control: Int32
    let log: ChildLog

    /// Returns when the child closes the control socket, which happens when it exits.
    func run(onMessage: (SupervisorLink.Message) -> Void) {
        defer {
            close(output)
            close(control)
        }
        _ = fcntl(output, F_SETFL, O_NONBLOCK)
        var buffer = [UInt8](repeating: 0, count: 64 * 1024)
        var messages = SupervisorLink.MessageReader()
        var descriptors = [
            pollfd(fd: output, events: Int16(POLLIN), revents: 0),
            pollfd(fd: control, events: Int16(POLLIN), revents: 0),
        ]
        while true {
            guard poll(&descriptors, 2, -1) >= 0 || errno == EINTR else { break }
            if descriptors[0].revents != 0, !moveOutput(&buffer) {
                // The child closed its output but is still running. `poll` ignores negative descriptors.
                descriptors[0].fd = -1
            }
            guard descriptors[1].revents != 0 else { continue }
            let count = read(control, &buffer, buffer.count)
            if count > 0 {
                for message in messages.append(buffer[..<count]) { onMessage(message) }
            } else if count == 0 || errno != EINTR {
                break
            }
        }
        _ = moveOutput(&buffer)
        log.finishLine()
    }

    /// Copies the available output to the log. Returns `false` at end of file.
    private func moveOutput(_ buffer: inout [UInt8]) -> Bool {
        while true {
            let count = read(output, &buffer, buffer.count)
            if count > 0 {
                log.append(buffer[..<count])
            } else if count == 0 {
                return false
            } else if errno != EINTR {
                return errno == EAGAIN
            }
        }
    }
}
