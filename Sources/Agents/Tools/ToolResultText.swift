/// The texts that a model receives in place of a tool's result. Evaluations and replays recognize them in transcripts.
enum ToolResultText {
    static let errorPrefix = "Error: "
    static let rejectionPrefix = "Rejected. "
    static let withheldPrefix = "Error: The call has ended, but its result was withheld. "
    static let unknownOutcome = "Error: The outcome of this call is unknown, and no operator resolved it in time."
    static let interrupted = "Error: The user interrupted this call. It may or may not have taken effect."
    static let handoff = "The conversation was handed off to you. Continue it."

    /// Returns the result of a call that a middleware has rejected.
    static func refusal(_ reason: String) -> String { "Error: The call was not allowed. \(reason)" }
}
