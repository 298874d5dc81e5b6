import Foundation

/// The way in which a process terminated.
enum ProcessExit: Sendable, Equatable, CustomStringConvertible {
    /// The process exited with this status.
    case code(Int32)
    /// The process was killed by this signal.
    case signal(Int32)
    /// The process could not be started.
    case notStarted(String)

    var description: String {
        switch self {
        case .code(0): "exited (exit status 0)"
        case .code(let status): "failed (exit status \(status))"
        case .signal(let signal): "was killed by \(Self.signalNames[signal] ?? "signal \(signal)")"
        case .notStarted(let reason): "could not be started (\(reason))"
        }
    }

    private static let signalNames: [Int32: String] = [
        SIGHUP: "SIGHUP", SIGINT: "SIGINT", SIGQUIT: "SIGQUIT", SIGILL: "SIGILL", SIGTRAP: "SIGTRAP",
        SIGABRT: "SIGABRT", SIGBUS: "SIGBUS", SIGFPE: "SIGFPE", SIGKILL: "SIGKILL", SIGSEGV: "SIGSEGV",
        SIGPIPE: "SIGPIPE", SIGTERM: "SIGTERM",
    ]
}
