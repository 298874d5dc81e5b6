/// Limits the work and the memory that a client can cause without completing a message. It performs no I/O.
///
/// Frames are decoded on an event loop that all connections share, and no rate limit of the application sees a ping or
/// a fragment. Each frame therefore costs a *credit*. A connection earns credits with time, messages and payload.
package struct InputLimiter: Sendable {
    /// Changes the number of bytes that a connection has reserved in a budget. It returns `false`, and changes nothing,
    /// if the budget has no room for an increase.
    package typealias Resize = @Sendable (_ change: Int) -> Bool

    private static let maximumCredits = 32
    /// The credits for each ping interval, which allow about one ping per second.
    private static let creditsPerInterval = 16
    private static let creditsPerMessage = 4
    private static let bytesPerCredit = 512
    /// The number of buffered bytes that a connection need not reserve.
    private static let unreservedSize = 16 << 10

    private let resize: Resize
    private var credits = InputLimiter.maximumCredits
    private var reservedSize = 0

    package init(resize: @escaping Resize) {
        self.resize = resize
    }

    /// Pays for a frame.
    ///
    /// - Throws: The status with which to close a connection that has no credit left.
    mutating func countFrame(payloadSize: Int) throws(WebSocket.Closed) {
        earn(payloadSize / InputLimiter.bytesPerCredit)
        guard credits > 0 else {
            throw WebSocket.Closed(code: 1_002, reason: "The client has sent too many pings, pongs or small fragments.")
        }
        credits -= 1
    }

    mutating func countMessage() { earn(InputLimiter.creditsPerMessage) }

    mutating func countInterval() { earn(InputLimiter.creditsPerInterval) }

    private mutating func earn(_ count: Int) { credits = min(credits + count, InputLimiter.maximumCredits) }

    /// Reserves or releases memory for the connection's buffered input, and returns whether it fits.
    @discardableResult
    mutating func setBufferedSize(_ size: Int) -> Bool {
        let needed = max(size - InputLimiter.unreservedSize, 0)
        guard needed == reservedSize || resize(needed - reservedSize) else { return false }
        reservedSize = needed
        return true
    }
}
