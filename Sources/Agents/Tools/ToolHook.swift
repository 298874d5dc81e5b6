package import OrchestraModels

/// Lets a test cluster replace or interrupt the tool calls of one task.
package struct ToolHook: Sendable {
    /// Receives the tool's name, its arguments and a closure that runs it, and returns the result.
    package typealias Wrapper =
        @Sendable (_ tool: String, _ arguments: String, _ run: () async throws -> MessageContent) async throws ->
        MessageContent

    let wrapper: Wrapper
    /// The interval at which the task polls an effect that another run has reserved, or `nil` for the default.
    let pollInterval: Duration?

    package init(pollInterval: Duration? = nil, _ wrapper: @escaping Wrapper) {
        self.wrapper = wrapper
        self.pollInterval = pollInterval
    }

    func applied(to original: ExecutableCall, of tool: String) -> ExecutableCall {
        var call = original
        call.run = { context in try await wrapper(tool, original.arguments) { try await original.run(context) } }
        return call
    }
}
