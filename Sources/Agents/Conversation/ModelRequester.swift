import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraSummarizer

/// Sends the model requests of one task. It applies the agent's limits, streams to listeners and tries the fallbacks.
struct ModelRequester {
    let limits: AgentLimits
    let context: AgentContext
    let runner: AgentRunner

    init(runner: AgentRunner, limits: AgentLimits, context: AgentContext) {
        self.runner = runner
        self.limits = limits
        self.context = context
    }

    /// The context window of the agent's model in tokens, if it is known.
    var window: Int? {
        // An unknown model is reported when the request is sent.
        (try? context.kernel.model(runner.settings.model)).flatMap { $0.client.contextWindow(of: $0.id) }
    }

    /// Returns the number of entries to summarize if the request leaves too little of the window for the response.
    func earlyCompactionPoint(of conversation: ModelContext, _ request: ChatRequest) -> Int? {
        guard let window else { return nil }
        let bytesPerToken = TokenEstimate.bytesPerToken
        let tokens = conversation.inputTokens(bytesPerToken: bytesPerToken) ?? request.promptBytes / bytesPerToken
        let reserve = max(min(window / 3, 32_000), min(request.settings.maxTokens ?? 0, window / 2))
        return tokens + reserve > window ? conversation.compactionPoint(.early(window: window)) : nil
    }

    /// Returns whether a message might fit into the window on its own. If it cannot, compaction is pointless.
    func fitsWindow(_ input: String) -> Bool { window.map { input.utf8.count / 8 < $0 } ?? true }

    /// Returns whether the request alone could use more tokens than one message may.
    func exceedsTokenLimit(_ request: ChatRequest) -> Bool { request.maximumInputTokens >= limits.maxTokens ?? .max }

    /// Returns whether a truncated response may have ended because the window was full, not at a limit on output.
    func mayHaveFilledWindow(_ response: ChatResponse, _ request: ChatRequest) -> Bool {
        let usage = response.usage ?? TokenUsage(inputTokens: 0, outputTokens: 0)
        if let window, !usage.isEstimated, usage.totalTokens < window / 2 { return false }
        return usage.outputTokens < min(request.settings.maxTokens ?? .max, UsageLimiter.defaultOutputTokens)
            && request.maximumInputTokens + usage.outputTokens < limits.maxTokens ?? .max
    }

    /// Runs the agent's middleware for model requests.
    func review(_ request: ChatRequest, approvals: [MiddlewareApproval] = []) async throws -> MiddlewareOutcome {
        var kernel = context.kernel
        kernel.middleware = runner.middleware
        return try await kernel.review(.modelRequest, MiddlewareSubject(request), approvals: approvals)
    }

    /// Sends a request to its model, and then to each fallback until one responds.
    ///
    /// - Parameters:
    ///   - used: The tokens that the current message has already used.
    ///   - entryIndex: The index that the response will have in the transcript, or `nil` if it is not streamed.
    /// - Throws: If all models fail, the first retriable error, or else the first error.
    func send(
        _ original: ChatRequest, used: TokenUsage?, streamingAt entryIndex: Int? = nil, triesFallbacks: Bool = true
    ) async throws(ModelError) -> ChatResponse {
        var failures: [ModelError] = []
        for model in [original.settings.model] + (triesFallbacks ? runner.fallbacks : []) {
            var request = original
            var kernel = context.kernel
            request.settings.model = model
            request.timeLeft = ContinuousClock.now.duration(to: context.deadline)
            if let failure = failures.last {
                kernel.logger.info(
                    "Trying a fallback model",
                    metadata: [
                        "fallback": "\(model ?? "")", "firstModel": "\(original.settings.model ?? "default")",
                        "error": "\(failure.code)",
                    ])
            }
            do throws(ModelError) {
                if let model { try kernel.catalog?.check(model) }
                try applyLimits(&request, &kernel, used: used)
                let response = try await complete(request, kernel: kernel, entryIndex: entryIndex)
                guard !response.message.isBlank || response.finishReason == .length else {
                    throw ModelError(.badResponse, "The response has neither text nor a tool call.", isRetriable: true)
                }
                return response
            } catch {
                guard error.allowsFallback else { throw error }
                failures.append(error)
            }
        }
        throw failures.first(where: \.isRetriable) ?? failures[0]
    }

    /// Limits the response to the tokens and the cost that remain for this message.
    ///
    /// - Throws: ``ModelError`` with `limitReached` if no tokens remain.
    private func applyLimits(_ request: inout ChatRequest, _ kernel: inout Kernel, used: TokenUsage?) throws(ModelError)
    {
        request.isLimited = limits.maxTokens != nil || limits.maxCost != nil
        if let limit = limits.maxTokens {
            let left = limit - (used?.totalTokens ?? 0) - request.maximumInputTokens
            guard left > 0 else {
                throw ModelError(
                    .limitReached,
                    "The next model request could use more than the \(limit) tokens allowed per message.",
                    nextStep: "Raise the agent's limits.")
            }
            request.settings.maxTokens = min(request.settings.maxTokens ?? UsageLimiter.defaultOutputTokens, left)
        }
        if let limit = limits.maxCost {
            kernel.usageLimiter.cost = Money(micros: limit.micros - (used?.cost?.micros ?? 0))
        }
    }

    /// Sends the request to one model, and streams the response if a client has subscribed.
    private func complete(_ request: ChatRequest, kernel: Kernel, entryIndex: Int?) async throws(ModelError)
        -> ChatResponse
    {
        // Clients subscribe to the outermost conversation, because they do not know its members in advance.
        let subscribed = context.origin.isFollowed == true ? context.conversationID : context.workflowID
        // Streaming is optional, so a silo that does not answer in time counts as having no subscribers.
        guard let entryIndex,
            let stream = try? context.cluster.acrossTenants.grain(TokenStream.self, key: context.workflowID),
            (try? await context.cluster.acrossTenants.grain(TokenSubscription.self, key: subscribed)
                .send(TokenSubscription.IsActive(), timeout: .milliseconds(500))) == true
        else { return try await kernel.complete(request) }
        let publisher = TokenPublisher(stream, entryIndex: entryIndex, run: context.runID)
        // Listeners must not receive text that the output middleware has not seen.
        let isHeldBack = runner.hasMiddleware(for: .output)
        let response: ChatResponse
        do {
            response = try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { await publisher.run() }
                defer { group.cancelAll() }
                return try await kernel.complete(request) { if !isHeldBack { publisher.append($0) } }
            }
        } catch {
            throw ModelError.wrapping(error, in: "The model request")
        }
        // Publish the tool calls now, so that listeners learn about them before their approval requests.
        if !response.message.toolCalls.isEmpty, response.finishReason != .length {
            var message = response.message.withoutProviderData
            if isHeldBack { message.parts = [] }
            await publisher.end(with: message)
        } else {
            await publisher.release()
        }
        return response
    }
}

// MARK: - Summaries

extension ModelRequester {
    /// The maximum number of model requests for one summary. Longer text is shortened to fit.
    private static let maximumSummaryRequests = 16
    /// The size below which the text for one request is not halved again, in bytes.
    private static let minimumChunkSize = 200

    /// Summarizes the entries before a point.
    ///
    /// Text that exceeds the window is read in chunks, and each request extends the summary so far. If the model cannot
    /// summarize the text for a permanent reason, the built-in summarizer does, so that the conversation continues.
    /// Text that the provider or a middleware refuses is omitted.
    func summarize(_ conversation: ModelContext, before point: Int) async throws -> SummaryTask.Reply {
        var lines = conversation.lines(before: point)[...]
        let total = lines.reduce(0) { $0 + $1.utf8.count + 1 }
        // The sizes are in bytes, and the window is in tokens. The summary may fill a sixth of it, and a chunk half.
        let maximumSize = min(max(total / 3, min(total * 2 / 3, 1_000), 200), (window ?? .max) / 2, 8_000)
        var chunkSize = min(total, window.map { $0 * TokenEstimate.bytesPerToken / 2 } ?? 1 << 20)
        var summary = SummaryTask.Reply(text: "")
        var requests = 0
        while !lines.isEmpty {
            let remaining = max(ModelRequester.maximumSummaryRequests - requests, 1)
            let (chunk, count) = ModelRequester.chunk(of: lines, size: chunkSize, requests: remaining)
            let text = summary.text.isEmpty ? chunk : "Summary so far: \(summary.text)\n\(chunk)"
            var result: String? = ""
            do {
                result = try await requestSummary(of: text, size: maximumSize, conversation.used, &summary)
            } catch let error as ModelError where !error.isOutage && error.code != .cancelled {
                if error.code == .contextLengthExceeded, chunkSize > ModelRequester.minimumChunkSize {
                    chunkSize /= 2
                    continue
                }
                if [.contentFiltered, .invalidRequest].contains(error.code) { result = nil }
            }
            // An extract of text that was refused would be refused in every later request.
            if result == nil { result = "\(summary.text) (Some messages were omitted.)".trimmingWhiteSpace() }
            if result?.allSatisfy(\.isWhitespace) == true {
                var summarizer = ExtractiveSummarizer()
                summarizer.maximumLength = maximumSize
                result = summarizer.summarize(text)
            }
            summary.text = (result ?? "").truncated(toBytes: maximumSize)
            lines = lines.dropFirst(count)
            requests = requests + 1
        }
        return summary
    }

    /// Returns the text for the next request and the number of lines in it. Lines are shortened if they would
    /// otherwise not fit into the remaining requests.
    private static func chunk(of lines: ArraySlice<String>, size: Int, requests: Int) -> (text: String, count: Int) {
        let sizes = lines.map { min($0.utf8.count + 1, size) }
        let lineSize = sizes.reduce(0, +) <= size * requests ? size : max(size * requests / lines.count, 40)
        var taken: [String] = []
        var room: Int = size
        for line in lines.lazy.map({ $0.truncated(toBytes: lineSize) }) {
            guard taken.isEmpty || line.utf8.count < room else { break }
            taken.append(line)
            room -= line.utf8.count + 1
        }
        return (taken.joined(separator: "\n"), requests == 1 ? lines.count : taken.count)
    }

    /// Returns the model's summary, or `nil` if a middleware has stopped the request.
    private func requestSummary(
        of text: String, size: Int, _ used: TokenUsage?, _ summary: inout SummaryTask.Reply
    ) async throws -> String? {
        let task =
            "Summarize this conversation in at most \(size / 8) words. Keep names, numbers, ids, what was agreed, and "
            + "which tools have already been called."
        var settings = runner.settings
        settings.responseFormat = nil
        // Limit the output only for a small window. A reasoning model could spend the whole limit on reasoning.
        if let window, window < 4_096 { settings.maxTokens = size / 4 }
        let review = try await review(
            ChatRequest(messages: [.system(task), .user(text)], settings: settings, input: text))
        summary.decisions += review.decisions
        guard review.verdict == .proceed else { return nil }
        let response = try await send(review.subject.request, used: used + summary.usage)
        summary.usage = summary.usage + response.usage
        return response.message.content
    }
}
