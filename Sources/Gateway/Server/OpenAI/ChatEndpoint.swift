import Foundation
import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraTransport
import OrchestraWorkflows
import ServiceLifecycle
import Synchronization

/// The OpenAI-compatible endpoints. They present agents as models, so that OpenAI clients and chat UIs can use them.
///
/// Each completion runs as a ``Conversation`` workflow. The completion's id is the workflow id, so callers can inspect
/// the workflow while it runs.
struct ChatEndpoint: Sendable {
    /// The agents that hold conversations.
    let agents: [Agent]
    /// Limits the number of completions in progress.
    let streams: ConcurrencyLimiter
    let admission: WorkflowAdmission
    /// A small request can load a large history, which counts toward `streams` only when the completion starts.
    private let historyQueues = TenantQueues(concurrency: 16)

    /// The names of the endpoints whose errors must also have OpenAI's error format.
    static let endpoints: Set<String> = ["models", "model", "chat", "responses"]
    /// The timeout of a completion. It is long because the agent may wait for an approval.
    private static let timeout = Duration.seconds(3_600)
    /// The size up to which the text of a streamed answer does not count toward the gateway's memory, in bytes.
    private static let uncountedTextSize = 16 << 10

    /// Handles `GET /v1/models`.
    func models(_ request: Request, _ context: Routes.Context) throws -> Reply<API.ModelList> {
        try Reply(API.ModelList(data: agents.map(\.asModel)))
    }

    /// Handles `GET /v1/models/{name}`.
    func model(_ request: Request, _ context: Routes.Context) throws -> Reply<API.Model> {
        try Reply(agents.named(context.parameters.get("name")?.percentDecoded ?? "").asModel)
    }

    /// Handles `POST /v1/chat/completions`.
    func complete(_ body: API.ChatCompletionRequest, request: Request, context: Routes.Context) async throws
        -> CompletionReply<ChatCompletionsAPI>
    {
        try await answer(body, request: request, context: context)
    }

    /// Handles `POST /v1/responses`.
    func respond(_ body: API.ResponseRequest, request: Request, context: Routes.Context) async throws
        -> CompletionReply<ResponsesAPI>
    {
        try await answer(body, request: request, context: context)
    }

    private func answer<Format: CompletionAPI>(
        _ body: Format.Body, request: Request, context: Routes.Context
    ) async throws -> CompletionReply<Format> {
        let key = try request.idempotencyKey()
        let name =
            key.map { WorkflowIdentity.workflowID(forKey: $0, of: context.caller) } ?? UUID().uuidString.lowercased()
        let id = try context.principal.key(name, isChange: true)
        var completion = try Format.request(from: body)
        context.audit?.note(workflow: id, ["agent": completion.model])
        guard completion.isStored || key == nil else {
            throw Problem(
                .unprocessableContent, code: "conflict",
                detail: "A response that is not stored cannot be returned again for an Idempotency-Key.",
                nextStep: "Remove the header, or \"store\".")
        }
        _ = try agents.named(completion.model)
        var requesters: Set<String>?
        if let response = completion.previousResponse {
            try await historyQueues.run(for: context.caller.homeTenant, user: context.holder.name) {
                let previous = try await history(of: response, context)
                completion.messages = previous.messages + completion.messages
                requesters = previous.requesters
                try await prepare(&completion, id: id, context)
            }
        } else {
            try await prepare(&completion, id: id, context)
        }
        let run = Run(
            id: id, request: completion, requesters: requesters, isIdempotent: key != nil, scope: context.scope)
        let encoder = Format(id: id, request: completion, created: .now)
        return CompletionReply {
            var response =
                try run.request.isStreamed
                ? stream(run, encoder: encoder, context: context)
                : await nonStreaming(run, encoder: encoder, request: request, context: context)
            response.locate(workflow: id)
            return response
        }
    }

    /// Checks a completion against the limits and the quota, and stores its attachments.
    private func prepare(_ completion: inout CompletionRequest, id: String, _ context: Routes.Context) async throws {
        let calls = context.calls
        try completion.checkLength()
        try await admission.checkQuota(id, size: completion.size, calls)
        try await completion.storeAttachments(in: calls.cluster.blobs(of: id), for: context.caller)
        try admission.limits.check(largeInputSize: completion.size)
    }

    /// Returns the messages of one of the caller's earlier responses, and the users who have contributed to them.
    private func history(
        of response: String, _ context: Routes.Context
    ) async throws -> (messages: [ChatMessage], requesters: Set<String>) {
        let calls = context.calls
        let id = try context.principal.key(response, isChange: true)
        let workflow = try calls.cluster.grain(WorkflowGrain.self, key: id)
        let runID = try await workflow.query(GetRunID(), timeout: admission.limits.callTimeout).value
        let previous = try await calls.status(of: id, timeout: admission.limits.callTimeout)
        // The new response would be a copy that the deletion of the other user does not reach.
        let refusal = OrchestraError(
            .forbidden, "The previous response belongs to another user, or is a fork of another user's work.",
            nextStep: "Send its messages as the input.")
        guard !context.caller.isRestricted || previous.ownerID == context.caller.ownerID else { throw refusal }
        guard previous.workflow == Conversation.name else {
            throw Problem.invalid(
                "\"previous_response_id\" is not the id of a response.", "Use the id of an earlier response.")
        }
        let transcript = try await calls.cluster.transcript(in: id, largeMessageBytes: admission.limits.maximumBodySize)
        guard !transcript.messages.isEmpty || !previous.isFinished else {
            throw OrchestraError(
                .notFound, "The previous response was not stored.", nextStep: "Send its messages as the input.")
        }
        // As in OpenAI's API, the instructions of earlier requests do not carry over.
        let messages = transcript.messages.filter {
            $0.role != .tool && !$0.parts.isEmpty && $0.name != ResponsesAPI.instructionsAuthor
        }
        // The requesters are read last, so that they include the author of every message.
        let provenance = try await workflow.query(GetProvenance()).value
        guard !context.caller.isRestricted || !provenance.hasCopiedData else { throw refusal }
        try await workflow.checkRun(is: runID)
        return (messages, provenance.requesters)
    }

    /// One completion and the workflow that runs it.
    private struct Run: Sendable {
        var id: String
        var request: CompletionRequest
        /// The users who have contributed to the previous response.
        var requesters: Set<String>?
        var isIdempotent: Bool
        var scope: RequestScope
    }

    private func nonStreaming(
        _ run: Run, encoder: some CompletionAPI, request: Request, context: Routes.Context
    ) async throws -> Response {
        let (events, continuation) = AsyncStream.makeStream(of: ConversationEvent.self)
        let usage = try await context.waitForResult(to: request, streams, inputSize: run.request.encodedSize) {
            try await follow(run) { continuation.yield($0) }
        } abandon: {
            await abandon(run)
        }
        continuation.finish()
        var text = AnswerText()
        var reasoning = ""
        for await event in events {
            _ = text.apply(event)
            if case .message(let message) = event { reasoning += message.reasoning }
        }
        var response = Response.json(.ok, encoder.document(text: text.text, reasoning: reasoning, usage).json)
        // Watching for a disconnect consumes the client's next request, so the connection cannot be reused.
        response.headers[.connection] = "close"
        return response
    }

    /// Cleans up after the client disconnected or its key was revoked.
    private func abandon(_ run: Run) async {
        // Without an idempotency key, a retry cannot get this completion. Cancel it to avoid further model costs.
        guard !run.isIdempotent else { return }
        // If this fails, the workflow runs to its end. There is no client left to tell.
        _ = try? await WorkflowCalls(cluster: run.scope.cleanupCluster).cancel(run.id, timeout: .seconds(5))
        if !run.request.isStored { await discard(run) }
    }

    /// Deletes a response that must not be stored, except for the records of its decisions.
    private func discard(_ run: Run) async {
        // The user has asked for this deletion, which would otherwise need the scope workflows:manage. If it fails, the
        // workflow deletes itself at the end of its lifetime.
        _ = try? await WorkflowCalls(cluster: run.scope.cleanupCluster.asApplication).send(
            DiscardWorkflow(), to: run.id, timeout: .seconds(5))
    }

    private func follow(_ run: Run, onEvent: @escaping @Sendable (ConversationEvent) async throws -> Void) async throws
        -> TokenUsage
    {
        guard !run.request.isStored else { return try await waitForAnswer(run, onEvent: onEvent) }
        do {
            let usage = try await waitForAnswer(run, onEvent: onEvent)
            await discard(run)
            return usage
        } catch {
            await discard(run)
            throw error
        }
    }

    private func waitForAnswer(_ run: Run, onEvent: @escaping @Sendable (ConversationEvent) async throws -> Void)
        async throws -> TokenUsage
    {
        do {
            return try await cancelWhenGracefulShutdown {
                try await run.scope.cluster.answer(
                    run.request.conversation, id: run.id, timeout: ChatEndpoint.timeout,
                    lifetime: run.request.isStored ? nil : ChatEndpoint.timeout, requesters: run.requesters,
                    includesReasoning: run.request.includesReasoning, isLive: run.request.isStreamed, onEvent: onEvent)
            }
        } catch let error as OrchestraError where error.code == .conflict {
            // OpenAI clients retry after a 409, so respond with 422 instead.
            throw Problem(
                .unprocessableContent, code: "conflict",
                detail: "This Idempotency-Key was already used with another body.",
                nextStep: "Repeat the first request unchanged, or use a new key.")
        }
    }

    // MARK: Streaming

    private func stream(_ run: Run, encoder: some CompletionAPI, context: Routes.Context) throws(Problem)
        -> Response
    {
        try WorkStream<CompletionEvent> { emit in
            let encoder = Mutex(encoder)
            @Sendable func send(_ update: CompletionUpdate) async {
                for event in encoder.withLock({ $0.events(for: update) }) { await emit(event) }
            }
            await send(.start)
            do {
                try await send(.end(streamText(run) { await send(.chunk($0)) }))
            } catch let problem as Problem {
                await send(.failure(problem))
            } catch {
                await send(.failure(Problem(error as? OrchestraError ?? ChatEndpoint.shutdownError(run.id))))
            }
        } write: { event, writer in
            try await writer.send(data: event.data, named: event.name)
        } isAbandoned: {
            await abandon(run)
        }.response(streams, inputSize: run.request.encodedSize + StreamSlot.listenerSize, context)
    }

    /// Runs the conversation and passes each piece of text to `emit`.
    ///
    /// - Throws: The conversation's error. It also throws if the agent restarts and discards text that was already
    ///   sent, because the client would otherwise mistake that text for part of the answer.
    private func streamText(_ run: Run, _ emit: @escaping @Sendable (ResponseChunk) async -> Void) async throws
        -> TokenUsage
    {
        let text = Mutex(AnswerText())
        return try await follow(run) { event in
            guard let piece = text.withLock({ $0.apply(event) }) else {
                throw OrchestraError(
                    .outcomeUnknown, "The agent was interrupted and is generating its answer again.",
                    nextStep: "Read the complete answer from the result of the workflow \(run.id).")
            }
            // The stream keeps the whole text, and thousands of requests can repeat one idempotency key.
            if text.withLock({ $0.text.utf8.count }) > ChatEndpoint.uncountedTextSize {
                try await run.scope.blobAccount?.reserve(piece.utf8.count)
            }
            if case .reasoning(let reasoning) = event { await emit(.reasoning(reasoning)) }
            if !piece.isEmpty { await emit(.text(piece)) }
        }
    }

    private static func shutdownError(_ id: String) -> OrchestraError {
        OrchestraError(
            .unavailable, "This gateway is shutting down.",
            nextStep: "Retry with the same Idempotency-Key, or read the result of the workflow \(id).")
    }
}

/// The result of a completion. The wait for the agent begins only after the request's body has been released.
struct CompletionReply<Format: CompletionAPI>: EndpointResult {
    static var contents: [Endpoint.Content] { [.json(Format.Document.self), .events(Format.eventTypes)] }

    let answer: @Sendable () async throws -> Response

    func response(status: HTTPResponse.Status) async throws -> Response { try await answer() }
}

/// Accumulates the text of an agent's answer, including the text between tool calls.
struct AnswerText {
    private(set) var text = ""
    /// The length of the text that belongs to persisted messages, in bytes.
    private var persistedLength = 0

    /// Applies an event and returns the text that it adds, or `nil` if it discards earlier text.
    mutating func apply(_ event: ConversationEvent) -> String? {
        switch event {
        case .text(let piece):
            let gap = persistedLength > 0 && text.utf8.count == persistedLength && !piece.isEmpty ? "\n\n" : ""
            text += gap + piece
            return gap + piece
        case .message:
            persistedLength = text.utf8.count
            return ""
        // These events add no text. The web UI shows approval requests and delays.
        case .reasoning, .calling, .delayed, .approvalRequested, .member: return ""
        case .restarted:
            guard text.utf8.count > persistedLength else { return "" }
            text = String(decoding: text.utf8.prefix(persistedLength), as: UTF8.self)
            return nil
        }
    }
}

extension Agent {
    fileprivate var asModel: API.Model { API.Model(id: name, description: description) }
}

extension Problem {
    /// The problem in the error format of OpenAI's API.
    var asOpenAIError: API.OpenAIError {
        API.OpenAIError(
            message: shownDetail + (nextStep.map { " \($0)" } ?? ""),
            type: status.code < 500 ? "invalid_request_error" : "api_error", code: code)
    }
}

extension [Agent] {
    /// Returns the agent with a given name.
    ///
    /// - Throws: ``Problem`` 404, which lists the available agents.
    func named(_ name: String) throws(Problem) -> Agent {
        guard let agent = first(where: { $0.name == name }) else {
            let names = map(\.name).joined(separator: ", ")
            throw Problem(
                .notFound, code: "model_not_found", detail: "No agent is named \"\(name.prefix(100))\".",
                nextStep: names.isEmpty
                    ? "Add an agent with instructions to the application." : "Use one of: \(names).")
        }
        return agent
    }
}
