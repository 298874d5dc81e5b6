import Foundation
import Synchronization

/// A child process's end of the socket pair that connects it to its supervisor. The child inherits it as its standard
/// input.
///
/// The child sends one JSON object per line:
///
/// - `{"ready":{"kafka":"127.0.0.1:9092"}}`: The node is serving at these addresses.
/// - `{"failed":"Port 8080 is in use …"}`: The node is exiting because of this error.
/// - `{"kill":"silo-2"}`: A user asked to kill that child to test recovery.
///
/// The supervisor never writes, so end of file means that it has exited, even if it was killed with SIGKILL. The node
/// then stops itself after a short graceful shutdown, so that it does not become an orphan. A parent-death signal would
/// not work, because Linux sends it when the *thread* that spawned the child exits.
package final class SupervisorLink: Sendable {
    package enum Message: Sendable, Equatable, Codable {
        case ready([String: String])
        case failed(String)
        case kill(String)

        private enum CodingKeys: String, CodingKey { case ready, failed, kill }

        package init(from decoder: any Decoder) throws {
            let container = try decoder.container(keyedBy: CodingKeys.self)
            if let addresses = try container.decodeIfPresent([String: String].self, forKey: .ready) {
                self = .ready(addresses)
            } else if let name = try container.decodeIfPresent(String.self, forKey: .kill) {
                self = .kill(name)
            } else {
                self = .failed(try container.decode(String.self, forKey: .failed))
            }
        }

        package func encode(to encoder: any Encoder) throws {
            var container = encoder.container(keyedBy: CodingKeys.self)
            switch self {
            case .ready(let addresses): try container.encode(addresses, forKey: .ready)
            case .failed(let reason): try container.encode(reason, forKey: .failed)
            case .kill(let name): try container.encode(name, forKey: .kill)
            }
        }
    }

    /// Splits a byte stream into messages, and ignores lines that are not valid messages.
    package struct MessageReader {
        package init() {}

        /// The maximum length of a line, in bytes. Valid messages have only a few hundred bytes.
        private static let longestLine = 64 * 1024
        private var pending: [UInt8] = []

        package mutating func append(_ bytes: some Collection<UInt8>) -> [Message] {
            pending.append(contentsOf: bytes)
            var lines = pending.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
            let rest = lines.removeLast()
            pending = rest.count > Self.longestLine ? [] : Array(rest)
            // Skip a line that is not a message, such as the end of an overlong line.
            return lines.compactMap { try? JSONDecoder().decode(Message.self, from: Data($0)) }
        }
    }

    private let file: Int32

    /// Links this process to its supervisor, so that the process exits when the supervisor does.
    ///
    /// The socket moves to a private descriptor and `/dev/null` takes its place, so that the processes that this one
    /// starts cannot keep the link open.
    ///
    /// - Parameter grace: How long this process may take to shut down gracefully after the supervisor has exited.
    /// - Returns: `nil` if standard input is not a socket.
    package static func takingStandardInput(grace: Duration = .seconds(5)) -> SupervisorLink? {
        var socketType: Int32 = 0
        var size = socklen_t(MemoryLayout<Int32>.size)
        guard getsockopt(STDIN_FILENO, SOL_SOCKET, SO_TYPE, &socketType, &size) == 0 else { return nil }
        let file = fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1)
        guard file >= 0 else { return nil }
        let nullDevice = open("/dev/null", O_RDONLY)
        dup2(nullDevice, STDIN_FILENO)
        close(nullDevice)
        return SupervisorLink(file: file, grace: grace)
    }

    private init(file: Int32, grace: Duration) {
        self.file = file
        let thread = Thread {
            var byte: UInt8 = 0
            while true {
                let count = read(file, &byte, 1)
                if count == 0 || (count < 0 && errno != EINTR) { break }
            }
            // Request a graceful shutdown. A node that has not installed its signal handlers yet exits immediately.
            kill(getpid(), SIGTERM)
            usleep(UInt32(grace.components.seconds) * 1_000_000)
            _exit(1)
        }
        thread.name = "supervisor-link"
        thread.start()
    }

    /// Sends a message to the supervisor. Write errors are ignored, because the monitoring thread detects the
    /// supervisor's exit.
    package func send(_ message: Message) {
        guard var line = try? JSONEncoder().encode(message) else { return }
        line.append(UInt8(ascii: "\n"))
        line.withUnsafeBytes { (bytes: UnsafeRawBufferPointer) in
            var rest = bytes
            while let start = rest.baseAddress, !rest.isEmpty {
                let count = Foundation.send(file, start, rest.count, Int32(MSG_NOSIGNAL))
                guard count > 0 else { return }
                rest = UnsafeRawBufferPointer(rebasing: rest.dropFirst(count))
            }
        }
    }
}
