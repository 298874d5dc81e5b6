import OrchestraCore
import Synchronization

/// Counts the replies to queries in an account, with the size that they have when they are decoded.
///
/// See ``OrchestraClient/countingLargeReplies(beyond:)``.
final class CountedReplies: GrainCallHandler {
    private enum Attempt {
        case counted(GrainCallReply)
        /// The reply was dropped, because the account had no room for this many more bytes.
        case dropped(missingSize: Int)
    }

    private let next: any GrainCallHandler
    private let account: BlobMemoryBudget.Account
    private let allowance: Int
    private let receivedSize = Atomic(0)

    init(next: any GrainCallHandler, account: BlobMemoryBudget.Account, allowance: Int) {
        self.next = next
        self.account = account
        self.allowance = allowance
    }

    /// Makes a call. If its reply does not fit, it waits for memory and then repeats the query. Waiting with the reply
    /// would keep it in memory without counting it.
    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        // A command takes effect, so its reply must not be refused.
        guard request.kind != .command else { return try await next.handle(request) }
        var reservedSize = 0
        while true {
            // The replies would otherwise pile up uncounted while the tenant's own threads are busy.
            let outcome = try await withSharedThreads { [reservedSize] () throws(OrchestraError) in
                try await attempt(request, reservedSize: reservedSize)
            }
            switch outcome {
            case .counted(let reply): return reply
            case .dropped(let missingSize):
                try await account.reserve(missingSize)
                reservedSize += missingSize
            }
        }
    }

    private func attempt(_ query: GrainCallRequest, reservedSize: Int) async throws(OrchestraError) -> Attempt {
        let reply = try await next.handle(query)
        let size = reply.payload.withUnsafeBytes(JSONMeasurement.decodedSize(of:))
        guard receivedSize.add(size, ordering: .relaxed).newValue > allowance else { return .counted(reply) }
        let missingSize = size - reservedSize
        return try account.reserveIfAvailable(missingSize) ? .counted(reply) : .dropped(missingSize: missingSize)
    }
}
