/// Limits the tiny records of an unknown client, each of which costs time on an event loop that all connections share.
///
/// It is a token bucket. A record has a fixed cost, which its data, the server's writes and the passing time pay back.
struct RecordCredit {
    /// The number of bytes of data that pay for a record.
    private static let recordCost = 32
    private static let maximumBalance = 1_024 * recordCost
    /// The credit for a write, so that a client can exchange tiny messages for as long as it gets responses.
    private static let writeCredit = 4 * recordCost
    private static let creditPerSecond = 32 * recordCost

    private var balance = RecordCredit.maximumBalance
    private var refilledAt = ContinuousClock.now

    /// Whether the client has sent more records than it has paid for.
    var isExhausted: Bool { balance < 0 }

    mutating func countRecord() {
        balance -= RecordCredit.recordCost
        guard isExhausted else { return }
        let now = ContinuousClock.now
        let seconds = (now - refilledAt).components.seconds
        refilledAt += .seconds(seconds)
        earn(Int(seconds) * RecordCredit.creditPerSecond)
    }

    mutating func countData(size: Int) { earn(size) }

    mutating func countWrite() { earn(RecordCredit.writeCredit) }

    private mutating func earn(_ amount: Int) { balance = min(balance + amount, RecordCredit.maximumBalance) }
}
