package import OrchestraCore
package import OrchestraRecords

/// The result of a command sent with `tell`, as delivered to the sender.
package struct CommandReply: Sendable {
    package var requestID: String
    package var from: GrainID
    /// The encoded reply, or the error.
    package var outcome: Result<Bytes, OrchestraError>

    /// Decodes a reply or failure record. Throws `invalidArgument` for any other record.
    package init(_ record: GrainCommandRecord) throws(OrchestraError) {
        requestID = record.requestId
        from = try GrainID(parsing: record.sentBy)
        switch record.kind {
        case .reply: outcome = .success(record.payload)
        case .failure: outcome = .failure(try MessageCoding.decode(StoredError.self, from: record.payload).error)
        case .command:
            throw OrchestraError(.invalidArgument, "\(record.method) from \(from) is a command, not a reply.")
        }
    }
}

/// An error in the form in which it is stored in a failure record or a journal.
package struct StoredError: Codable, Sendable, Hashable {
    package var code: String
    package var message: String
    var nextStep: String?
    var causeCode: String?

    package init(code: String, message: String, causeCode: String? = nil) {
        self.code = code
        self.message = message
        self.causeCode = causeCode
    }

    package init(_ error: OrchestraError) {
        code = error.code.rawValue.truncated(toBytes: 100)
        // Handlers can throw errors of any length, but a failure must always fit in a record.
        message = error.message.truncated(toBytes: 2_000)
        nextStep = error.nextStep?.truncated(toBytes: 1_000)
        causeCode = error.causeCode?.rawValue.truncated(toBytes: 100)
    }

    package var error: OrchestraError {
        OrchestraError(OrchestraError.Code(rawValue: code), message, nextStep: nextStep, causeCode: causeCode)
    }
}
