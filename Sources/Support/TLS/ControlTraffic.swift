/// Limits a client's messages that carry no application data, such as key updates, renegotiations and alerts.
///
/// The application never sees those messages, so it could not limit them.
struct ControlTraffic {
    /// The number of bytes that a client can send in a row without application data. The largest record fits.
    private static let maximumSize = 20 << 10
    /// The number of messages that a client can send after the handshake, regardless of its traffic.
    private static let freeMessages = 64
    /// The number of bytes of application data, in either direction, that allow one more message.
    private static let bytesPerMessage = 1 << 20

    /// The number of bytes that have been received since the handshake or the latest application data.
    var bytesSinceApplicationData = 0
    /// The number of messages that have been received after the handshake.
    var messageCount = 0
    /// The number of bytes of application data in both directions.
    var applicationDataSize = 0

    /// Throws if the input is too long. Call it only when all input has been processed.
    func checkSize() throws(TLSError) {
        if bytesSinceApplicationData > ControlTraffic.maximumSize { throw ControlTraffic.excess }
    }

    func checkMessageCount() throws(TLSError) {
        let limit = ControlTraffic.freeMessages + applicationDataSize / ControlTraffic.bytesPerMessage
        if messageCount > limit { throw ControlTraffic.excess }
    }

    private static var excess: TLSError {
        TLSError(.connection, "the peer has sent too many messages without application data")
    }
}
