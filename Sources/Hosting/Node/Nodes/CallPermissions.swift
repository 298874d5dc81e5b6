import OrchestraCore
import OrchestraGateway
import OrchestraGrains
import OrchestraSilo
import OrchestraTransport

/// Restricts the calls that workers and gateways may send to a silo.
///
/// Silos may send any call to each other, and any node may call the application's grains.
///
/// | call | gateway | worker |
/// |---|---|---|
/// | API keys (`access-keys`) | yes | no |
/// | `Drain`: hand off all partitions | yes | no |
/// | `Release`: hand off a partition to its assigned owner | no | no |
///
/// The command-line tool and other clients count as gateways. Nodes declare their own role, and it is verified only if
/// they use certificates.
enum CallPermissions {
    /// Returns the error that rejects `request`, or `nil` if `role` may send it.
    static func refusal(of request: GrainCallRequest, from role: NodeRole) -> OrchestraError? {
        let isAllowed =
            switch request.grain.type {
            case SiloMessage.grainType: maySend(request.method, role)
            case AccessKeys.type: role != .agent
            default: true
            }
        guard !isAllowed else { return nil }
        return OrchestraError(
            .forbidden, "A node with the role \(role) may not send \"\(request.method)\" to \(request.grain.type).")
    }

    private static func maySend(_ method: String, _ role: NodeRole) -> Bool {
        switch method {
        case SiloMessage.releaseMethod: role == .silo
        case SiloMessage.drainMethod, SiloMessage.pauseMethod: role != .agent
        default: true
        }
    }
}
