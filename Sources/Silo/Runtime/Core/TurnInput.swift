package import OrchestraCore
package import OrchestraGrains
package import OrchestraKafka
package import OrchestraRecords

/// A record, call or reminder that triggers a turn.
///
/// This is a class because it is immutable and passed around often. Copying its fields would cost about a dozen
/// reference count updates.
package final class TurnInput: Sendable {
    package enum Source: Sendable {
        case record(ConsumedRecord)
        case call(PendingCall)
        case timer(GrainTimer)
    }

    package let source: Source
    package let grain: GrainID
    package let handler: HandlerName
    package let payload: TurnPayload
    package let traceParent: String?
    package let caller: Caller
    /// The destination for the result of a one-way command, if the sender requested one.
    package let replyAddress: ReplyAddress?
    /// The error that the input fails with, instead of running a turn, if it is a poison message.
    package let poisonError: OrchestraError?

    /// Whether a caller is waiting for the reply and is responsible for handling errors.
    package var hasCaller: Bool {
        if case .call = source { true } else { false }
    }

    package init(
        source: Source, grain: GrainID, handler: HandlerName, payload: TurnPayload, traceParent: String? = nil,
        caller: Caller = .anonymous, replyAddress: ReplyAddress? = nil, poisonError: OrchestraError? = nil
    ) {
        self.source = source
        self.grain = grain
        self.handler = handler
        self.payload = payload
        self.traceParent = traceParent
        self.caller = caller
        self.replyAddress = replyAddress
        self.poisonError = poisonError
    }

    /// Returns a copy of the input that is marked as a poison message.
    package func poisoned(with error: OrchestraError) -> TurnInput {
        TurnInput(
            source: source, grain: grain, handler: handler, payload: payload, traceParent: traceParent,
            caller: caller, replyAddress: replyAddress, poisonError: error)
    }
}

/// The outcome of a turn.
package enum TurnVerdict: Sendable {
    /// The turn succeeded, and its effects are part of the batch. A command also has a reply.
    case done(outgoing: [OutgoingRecord], reply: Bytes?)
    /// The command is a retry. It receives the recorded reply and does not run again.
    case repeated(reply: Bytes)
    /// No turn ran, because the reminder was cancelled, its grain is unreadable, or the command's caller has left.
    case skipped
    /// The command failed. Its caller receives the error, and nothing changed.
    case rejected(OrchestraError)
    /// An event, one-way command or reminder failed permanently.
    case failed(OrchestraError, attempts: Int)
}
