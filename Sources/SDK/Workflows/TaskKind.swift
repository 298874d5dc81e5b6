/// The kind of work that a task asks for. It determines the format of the task's input and output.
///
/// A task's record names its kind, so a worker never has to guess it from the input, which may come from any user.
/// Higher modules define further kinds, such as the model requests and tool calls of a conversation.
package struct TaskKind: RawRepresentable, Codable, Sendable, Hashable {
    /// The input and the output are JSON.
    package static let activity = TaskKind("activity")
    /// The input is the text that an agent responds to, and the output is its answer.
    package static let agent = TaskKind("agent")

    package let rawValue: String

    package init(rawValue: String) { self.rawValue = rawValue }
    package init(_ name: String) { rawValue = name }
}

/// The output of a task that has succeeded.
package struct TaskOutput: Sendable {
    package var text: String
    /// Further output that only the workflow's function receives. The HTTP API does not show it with the step.
    package var privateText: String?
    /// The number of attempts that the task has needed. Only the workflow's function receives it.
    package internal(set) var attempts = 1

    package init(_ text: String, privateText: String? = nil) {
        self.text = text
        self.privateText = privateText
    }
}
