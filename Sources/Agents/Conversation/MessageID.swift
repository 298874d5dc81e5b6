package import OrchestraCore
import OrchestraWorkflows

/// The id with which a caller makes a message to a conversation idempotent.
package struct MessageID: Sendable {
    /// The maximum number of Unicode scalars.
    package static let maximumLength = 128

    package let text: String

    /// Checks an id.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if it is empty or too long.
    package init(_ text: String) throws(OrchestraError) {
        guard (1...MessageID.maximumLength).contains(text.unicodeScalars.count) else {
            throw OrchestraError(
                .invalidArgument, "\"\(text.truncated(toBytes: 100))\" is not a valid message id.",
                nextStep: "Use 1 to \(MessageID.maximumLength) characters.")
        }
        self.text = text
    }

    /// Returns the request id of the message's signal.
    ///
    /// - Parameter run: The conversation's run id. Request ids outlive a deleted conversation, and a new conversation
    ///   with the same id may number its messages in the same way.
    func requestID(inRun run: String) -> String { "message-" + shortDigest(of: run, text) }
}
