import OrchestraCore
import OrchestraTransport

/// The limits that the WebSocket connections of a gateway share.
struct SocketLimits: Sendable {
    let streams: ConcurrencyLimiter
    let unsentBytes: ConcurrencyLimiter
    /// Counts incomplete messages, and large messages until they have been handled.
    let bufferedInput: ConcurrencyLimiter
    /// A parsed message takes many times the memory of its text, so a tenant's large messages take turns.
    let largeMessages = TenantQueues(concurrency: 32)

    init(_ limits: GatewayLimits) {
        streams = ConcurrencyLimiter(maximumCount: limits.maximumSocketStreams)
        unsentBytes = ConcurrencyLimiter(maximumCount: limits.maximumUnsentSocketBytes)
        bufferedInput = ConcurrencyLimiter(maximumCount: limits.maximumBufferedSocketInput)
    }
}
