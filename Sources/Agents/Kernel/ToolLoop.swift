import OrchestraCore
package import OrchestraModels

/// The state machine that enforces the limits of a conversation with tool calls. It performs no I/O.
///
/// Pass each model response to ``next(_:)``, which returns either that the response is final or the calls to run. When
/// a limit is reached, the loop is *closed*: `tool_choice` becomes `none`, and the model must answer. If the model
/// still requests a call, the loop throws an error.
package struct ToolLoop {
    package enum Directive: Equatable {
        /// The answer is final.
        case finish
        /// The caller must add one result message for each action, in order, and then send another request.
        case run([Action])
    }

    package enum Action: Equatable {
        case call(ToolCall)
        /// The call must not run. The model receives the reason as the result.
        case reject(ToolCall, reason: String)
    }

    /// The number of consecutive identical calls that closes the loop.
    static let maximumRepetitions = 3
    /// The size in bytes up to which arguments are compared as JSON. Larger ones are compared as text, because a loop
    /// runs in a silo, and parsed arguments can take many times the memory of their text.
    private static let maximumParsedSize = 16 << 10

    private let choice: FunctionChoice
    private(set) var round = 0
    private var calls = 0
    private var tokens = 0
    private var lastCall: ToolCall?
    private var repetitions = 0
    private var closedBecause: String?

    package init(_ choice: FunctionChoice) {
        self.choice = choice
        if choice.choice == .none { closedBecause = "tool calls are disabled" }
    }

    /// The tool choice for the next request.
    package var toolChoice: ToolChoice {
        guard closedBecause == nil else { return .none }
        return round == 0 ? choice.choice : .auto
    }

    /// Processes a model response and returns the next action.
    ///
    /// - Throws: ``KernelError`` with `toolLoopStopped` if the model requests a call after the loop is closed or the
    ///   tokens are used up. A truncated response with tool calls throws an error whose model error is `limitReached`.
    mutating func next(_ response: ChatResponse) throws(KernelError) -> Directive {
        if response.finishReason == .length, !response.message.toolCalls.isEmpty {
            throw KernelError(.cutOff(response))
        }
        return try next(response.message, tokens: response.usage?.totalTokens ?? 0)
    }

    /// Processes a model's message and the number of tokens that its request used.
    package mutating func next(_ message: ChatMessage, tokens used: Int) throws(KernelError) -> Directive {
        tokens += min(used, Int.max / 2 - tokens)
        let wanted = message.toolCalls
        guard !wanted.isEmpty else { return .finish }
        if let closedBecause {
            throw KernelError(.toolLoopStopped, "The model requested \(wanted[0].name), but \(closedBecause).")
        }
        if let limit = choice.maxTokens, tokens >= limit {
            throw KernelError(
                .toolLoopStopped, "The conversation has used \(tokens) tokens, but the limit is \(limit).",
                nextStep: "Raise maximum_tokens, or give the model fewer functions.")
        }
        round += 1
        if round >= choice.maximumRounds {
            closedBecause = "the limit of \(round) rounds (maximum_rounds) was reached"
        }
        return .run(wanted.map { action(for: $0) })
    }

    private mutating func action(for call: ToolCall) -> Action {
        repetitions = repeatsLastCall(call) ? repetitions + 1 : 1
        lastCall = call
        if repetitions >= ToolLoop.maximumRepetitions {
            return reject(call, "the same call was requested \(repetitions) times in a row")
        }
        guard calls < choice.maximumCalls else {
            return reject(call, "the limit of \(calls) calls (maximum_calls) was reached")
        }
        calls += 1
        return .call(call)
    }

    private func repeatsLastCall(_ call: ToolCall) -> Bool {
        guard let lastCall, lastCall.name == call.name else { return false }
        if lastCall.arguments == call.arguments { return true }
        guard max(lastCall.arguments.utf8.count, call.arguments.utf8.count) <= ToolLoop.maximumParsedSize,
            // Arguments that are not JSON are equal only as text.
            let earlier = try? JSONValue(parsing: lastCall.arguments)
        else { return false }
        return earlier == (try? JSONValue(parsing: call.arguments))
    }

    private mutating func reject(_ call: ToolCall, _ reason: String) -> Action {
        closedBecause = closedBecause ?? reason
        return .reject(call, reason: "The tool was not called because \(reason). Answer with what you know.")
    }
}
