import NIOCore
import NIOPosix

/// The reason that a connection closed or a dial failed.
package enum ConnectionEnd: Error, Sendable, Hashable, CustomStringConvertible {
    /// The peer's host refused the connection because no process listens on the port.
    case refused
    /// The TCP connection or the handshake timed out.
    case timedOut
    /// The host name does not resolve, or there is no route to the host.
    case unreachable(String)
    /// The nodes are incompatible, or one of them violated the protocol.
    case failed(WireError)
    /// The peer closed the connection, or the connection failed.
    case lost(String)
    /// This node closed the connection.
    case closed(String)

    package var description: String {
        switch self {
        case .refused: "cannot connect: connection refused"
        case .timedOut: "cannot connect: timed out"
        case .unreachable(let detail): "cannot connect: \(detail)"
        case .failed(let error): error.description
        case .lost(let detail), .closed(let detail): detail
        }
    }

    /// Classifies the error of a failed dial.
    init(connecting error: any Error) {
        switch error {
        case let error as NIOConnectionError:
            self.init(error)
        case let error as IOError where error.errnoCode == ECONNREFUSED:
            self = .refused
        case let error as IOError where error.errnoCode == ETIMEDOUT:
            self = .timedOut
        case ChannelError.connectTimeout:
            self = .timedOut
        default:
            self = .unreachable("\(error)")
        }
    }

    /// Combines the failures of several addresses.
    ///
    /// The result is `refused` if every address refused the connection, and `timedOut` if any address timed out.
    private init(_ error: NIOConnectionError) {
        let ends = error.connectionErrors.map { ConnectionEnd(connecting: $0.error) }
        if !ends.isEmpty, ends.allSatisfy({ $0 == .refused }) {
            self = .refused
        } else if ends.contains(.timedOut) {
            self = .timedOut
        } else if let end = ends.first(where: { $0 != .refused }) {
            self = end
        } else {
            let cause = error.dnsAError ?? error.dnsAAAAError
            self = .unreachable("\(error.host) has no address\(cause.map { ": \($0)" } ?? "")")
        }
    }
}
