import OrchestraAvro
package import OrchestraCore
import OrchestraGrains
package import OrchestraRecords

/// The destination for the result of a one-way command, which is a handler of the sending grain.
///
/// The transaction that consumes the command also writes the reply or failure to `orchestra.commands`. The sender's
/// partition consumes that record in the transaction of the handler's turn, so the reply is processed exactly once.
package struct ReplyAddress: Sendable, Hashable {
    package var sender: GrainID
    /// The name of the sender's `OnReply` handler.
    package var handler: String
    /// The command's request id.
    package var requestID: String
    /// The encoded identity of the command, which the reply's turn inherits.
    private var caller: String?

    /// Creates the address, or returns `nil` if the command requests no reply or its sender is not a grain.
    package init?(_ command: GrainCommandRecord) {
        guard command.kind == .command, let handler = command.replyTo,
            let sender = try? GrainID(parsing: command.sentBy)
        else { return nil }
        self.sender = sender
        self.handler = handler
        requestID = command.requestId
        caller = command.caller
    }

    /// Returns the record that delivers the command's reply.
    package func reply(_ payload: Bytes, from grain: GrainID, at now: Timestamp, traceParent: String?)
        -> GrainCommandRecord
    {
        record(.reply, payload: payload, from: grain, at: now, traceParent: traceParent)
    }

    /// Returns the record that reports that the command failed and had no effect.
    package func failure(_ error: OrchestraError, from grain: GrainID, at now: Timestamp, traceParent: String?) throws
        -> GrainCommandRecord
    {
        record(
            .failure, payload: try MessageCoding.encode(StoredError(error)), from: grain, at: now,
            traceParent: traceParent)
    }

    private func record(
        _ kind: CommandRecordKind, payload: Bytes, from grain: GrainID, at now: Timestamp, traceParent: String?
    ) -> GrainCommandRecord {
        GrainCommandRecord(
            requestId: requestID, grainType: sender.type.name, grainKey: sender.key, method: handler, payload: payload,
            sentBy: grain.description, sentAt: now, traceParent: traceParent, kind: kind, caller: caller)
    }
}
