import Foundation

/// The system calls and paths that differ between Linux and macOS.
package enum Platform {
    #if os(Linux)
        /// The socket type `SOCK_STREAM`.
        package static let streamSocket = Int32(SOCK_STREAM.rawValue)
        /// The flag that keeps a new socket from being inherited by child processes, or 0 where there is none.
        package static let closeOnExec = Int32(SOCK_CLOEXEC.rawValue)
        /// The file that this process runs, even if a new build has replaced it.
        package static let ownExecutable = "/proc/self/exe"
    #else
        package static let streamSocket = SOCK_STREAM
        package static let closeOnExec: Int32 = 0
        package static let ownExecutable = Bundle.main.executablePath ?? CommandLine.arguments[0]
    #endif
}
