import OrchestraCore
package import OrchestraModels

/// The value that middleware inspects. The stage determines which properties are used.
package struct MiddlewareSubject: Codable, Sendable {
    /// The input, the tool result or the output.
    package var content: MessageContent
    package var call: ToolCall
    /// The model request. It is not journaled, because the worker builds it from the transcript.
    package var request = ChatRequest(messages: [])

    private enum CodingKeys: CodingKey {
        case content, call
    }

    package init(_ content: MessageContent = "", call: ToolCall? = nil) {
        self.content = content
        self.call = ToolCall(id: call?.id ?? "", name: call?.name ?? "", arguments: call?.arguments ?? "")
    }

    package init(_ request: ChatRequest) {
        self.init()
        self.request = request
    }

    /// The value as middleware sees it, with the arguments of its call in their normal form.
    fileprivate var normalized: MiddlewareSubject {
        guard !call.name.isEmpty else { return self }
        var subject = self
        subject.call.arguments = MiddlewareSubject.normalized(arguments: call.arguments)
        return subject
    }

    /// Returns JSON without optional white space, escapes and exponents, which could hide a value from a reader.
    fileprivate static func normalized(arguments: String) -> String {
        guard !arguments.isEmpty else { return "{}" }
        // No tool accepts arguments that are not valid JSON.
        return (try? JSONValue(parsing: arguments))?.withPlainIntegers.jsonText ?? arguments
    }

    /// Returns the text that an approver sees.
    fileprivate func details(at stage: Middleware.Stage) -> String {
        switch stage {
        case .toolCall: MiddlewareSubject.normalized(arguments: call.arguments)
        case .modelRequest: requestDetails
        case .input, .toolResult, .output: MiddlewareSubject.describe(content.parts)
        }
    }

    /// All messages of the model request except the agent's instructions. The last one alone would not do, because a
    /// caller can also supply the earlier ones.
    private var requestDetails: String {
        let messages = request.messages.dropFirst(request.messages.first?.role == .system ? 1 : 0)
        func describe(_ message: ChatMessage) -> String {
            let calls = message.toolCalls.map { ContentPart.text("\($0.name) \($0.arguments)") }
            let name = message.name.map { [ContentPart.text("(\($0))")] } ?? []
            return MiddlewareSubject.describe(name + message.parts + calls)
        }
        // The latest message comes first, because notifications and the log keep only the beginning of this text.
        let latest = messages.last.map(describe) ?? ""
        let earlier = messages.dropLast().map { "\($0.role.rawValue): \(describe($0))" }
        return earlier.isEmpty ? latest : ([latest, "Earlier messages:"] + earlier).joined(separator: "\n\n")
    }

    private static func describe(_ parts: [ContentPart]) -> String {
        parts.compactMap { $0.text ?? $0.attachment.map { "[\($0.label)]" } }.joined(separator: "\n")
    }
}

extension JSONValue {
    /// The value with digits in place of whole numbers such as `1e6`.
    fileprivate var withPlainIntegers: JSONValue {
        switch self {
        case .null, .bool, .string: return self
        case .array(let elements): return .array(elements.map(\.withPlainIntegers))
        case .object(let members): return .object(members.map { ($0.name, $0.value.withPlainIntegers) })
        case .number(let text):
            guard let exponent = text.firstIndex(where: \.isLetter), let integer = integerValue else { return self }
            // The conversion uses a `Double`, and has rounded the number if any digit has changed.
            func significantDigits(_ digits: Substring) -> [Character] {
                Array(digits.filter(\.isNumber).drop { $0 == "0" }.reversed().drop { $0 == "0" })
            }
            guard significantDigits(text[..<exponent]) == significantDigits("\(integer)") else { return self }
            return .integer(integer)
        }
    }
}

/// A request for approval that a middleware has made. After a person has approved it, it is the proof of approval.
package struct MiddlewareApproval: Codable, Sendable, Hashable {
    package var middleware: String
    package var approvers: String
    package var timeout: Duration
    /// The value that is approved, as text.
    package var details: String
}

/// The journaled record of one decision of a middleware.
package struct MiddlewareDecision: Codable, Sendable, Hashable {
    package enum Kind: String, Codable, Sendable {
        case allowed, changed, responded, rejected, approvalRequired, approved
    }

    package var middleware: String
    package var stage: Middleware.Stage
    package var decision: Kind
    package var reason: String?

    package init(middleware: String, stage: Middleware.Stage, decision: Kind, reason: String? = nil) {
        self.middleware = middleware
        self.stage = stage
        self.decision = decision
        self.reason = reason
    }
}

/// The combined result of all middleware of one stage.
package struct MiddlewareOutcome: Codable, Sendable {
    package enum Verdict: Codable, Sendable, Hashable {
        case proceed
        case respond(text: String)
        case reject(reason: String)
        case needsApproval(approval: MiddlewareApproval)
    }

    /// The value with all changes.
    package var subject: MiddlewareSubject
    package var verdict = Verdict.proceed
    package var decisions: [MiddlewareDecision] = []

    package init(_ subject: MiddlewareSubject) { self.subject = subject }
}

extension Kernel {
    /// Runs the middleware of a stage until one of them stops the work.
    ///
    /// - Parameters:
    ///   - first: The name of the middleware to start with, if the earlier ones have already seen the value.
    ///   - approvals: The requests that people have approved.
    /// - Throws: The error of a middleware.
    package func review(
        _ stage: Middleware.Stage, _ subject: MiddlewareSubject, startingAt first: String? = nil,
        approvals: [MiddlewareApproval] = []
    ) async throws -> MiddlewareOutcome {
        var outcome = MiddlewareOutcome(subject)
        let chain = middleware.filter { $0.stage == stage }
        guard !chain.isEmpty else { return outcome }
        var plain = self
        plain.middleware = []
        let context = MiddlewareContext(caller: caller, kernel: plain)
        for middleware in chain.dropFirst(chain.firstIndex { $0.name == first } ?? 0) where outcome.verdict == .proceed
        {
            var record = MiddlewareDecision(middleware: middleware.name, stage: stage, decision: .allowed)
            switch try await middleware.decide(outcome.subject.normalized, context) {
            case .allow: break
            case .change(let changed):
                outcome.subject = changed
                record.decision = .changed
                // These describe the original request.
                outcome.subject.request.input = nil
                outcome.subject.request.tokensRead = nil
            case .respond(let text) where stage == .toolResult || stage == .output:
                outcome.subject.content = MessageContent(text)
                record.decision = .changed
            case .respond(let text):
                outcome.verdict = .respond(text: text)
                record.decision = .responded
            case .reject(let reason):
                outcome.verdict = .reject(reason: reason)
                record.decision = .rejected
                record.reason = reason.truncated(toBytes: 1_000)
            case .requireApproval(let approvers, let timeout):
                let approval = MiddlewareApproval(
                    middleware: middleware.name, approvers: approvers, timeout: timeout,
                    details: outcome.subject.details(at: stage))
                let isApproved = approvals.contains { granted in
                    // An approver's edit can have any spelling.
                    let details =
                        stage == .toolCall ? MiddlewareSubject.normalized(arguments: granted.details) : granted.details
                    return granted.middleware == approval.middleware && granted.approvers == approvers
                        && details.hasSameBytes(as: approval.details)
                }
                record.decision = isApproved ? .approved : .approvalRequired
                if !isApproved { outcome.verdict = .needsApproval(approval: approval) }
            }
            outcome.decisions.append(record)
        }
        return outcome
    }

    /// Runs the middleware of a stage outside a conversation, where no workflow can wait for an approval.
    ///
    /// - Returns: The value, and the text that replaces the operation if a middleware has responded.
    /// - Throws: ``KernelError`` with `rejected` if a middleware rejects the value or requires an approval.
    func apply(
        _ stage: Middleware.Stage, to subject: MiddlewareSubject
    ) async throws(KernelError) -> (subject: MiddlewareSubject, response: String?) {
        let outcome: MiddlewareOutcome
        do {
            outcome = try await review(stage, subject)
        } catch {
            throw KernelError.wrapping(error, in: "A middleware")
        }
        for record in outcome.decisions {
            recorder?.record(plugin: "middleware", function: record.middleware, output: record.decision.rawValue)
        }
        switch outcome.verdict {
        case .proceed: return (outcome.subject, nil)
        case .respond(let text): return (outcome.subject, text)
        case .reject(let reason): throw KernelError(.rejected, reason)
        case .needsApproval(let approval):
            throw KernelError(
                .rejected,
                "The middleware \"\(approval.middleware)\" requires an approval, but a kernel cannot wait for one.",
                nextStep: "Use the middleware in an agent that has instructions.")
        }
    }
}
