import NIOCore
import OrchestraCore

/// An outgoing call that is waiting for its response.
///
/// This class is `@unchecked Sendable` because `continuation` is set before the call is submitted under the hub's lock.
/// All other mutable state is confined to the node's event loop.
final class OutgoingCall: @unchecked Sendable {
    let request: GrainCallRequest
    let deadline: NIODeadline
    let link: CallLink
    /// The node ID that the peer must have, or `nil` to accept any node.
    let expecting: String?
    /// Whether the call can move to another peer if this peer disconnects before the call is sent.
    let allowsAnyPeer: Bool
    /// Whether the call was returned to the client to be sent to another peer.
    var needsRerouting = false
    var continuation: CheckedContinuation<Result<GrainCallReply, OrchestraError>, Never>?
    /// The call's ID in the hub's table while the call is pending.
    var id: UInt64?
    /// The session that the request was written to. Once this is set, a command may have taken effect.
    var session: CallSession? {
        didSet { if session != nil { isSent = true } }
    }
    private(set) var isSent = false
    /// Whether the caller cancelled the call.
    var isCancelled = false

    init(
        request: GrainCallRequest, deadline: NIODeadline, link: CallLink, expecting: String?, allowsAnyPeer: Bool
    ) {
        self.request = request
        self.deadline = deadline
        self.link = link
        self.expecting = expecting
        self.allowsAnyPeer = allowsAnyPeer
    }

    /// Returns the error for a call that gets no response. For a command that was sent, the code is `outcomeUnknown`.
    func failure(_ code: OrchestraError.Code, _ reason: String) -> OrchestraError {
        guard isSent, request.kind == .command else {
            return OrchestraError(
                code, "The call to \(request.method) on \(request.grain) failed: \(reason).",
                nextStep: "Retry after a moment.")
        }
        return OrchestraError(
            .outcomeUnknown,
            "The command \(request.method) was sent to \(request.grain), but its outcome is unknown: \(reason).",
            nextStep: "Retry with the same request ID to get the outcome.")
    }

    /// Returns the error for a call that lost its peer or connection.
    func loss(_ reason: String) -> OrchestraError {
        var error = failure(.unavailable, reason)
        if isSent { error.cause = ConnectionLost() }
        return error
    }
}

/// The cause of a call's error when the connection closed after the call was sent.
///
/// The peer may have crashed while it ran the call.
package struct ConnectionLost: Error, CustomStringConvertible {
    package var description: String { "the connection closed during the call" }
}
