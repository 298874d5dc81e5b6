import Logging
import OrchestraCore
package import OrchestraModels
import Synchronization
import Tracing

/// Sends single requests to models. These methods run no middleware and no tools.
extension Kernel {
    /// Returns the contents of a blob, or `nil` if it does not exist or is larger than the limit in bytes.
    package typealias BlobLoader = @Sendable (_ id: String, _ limit: Int) async throws -> [UInt8]?

    /// The maximum size of an image or a document that a model receives, in bytes.
    private static let maximumAttachmentSize = 10 << 20
    /// The maximum total size of the attachments in one request, in bytes. The latest attachments take precedence.
    private static let maximumTotalAttachmentSize = 15 << 20
    /// The maximum size of a text file that becomes part of a prompt, in bytes.
    private static let maximumTextFileSize = 256 << 10
    /// The part of a prompt that does not count against the worker's memory, in bytes.
    private static let promptAllowance = 32 << 10
    /// The number of forms in which a request holds its prompt or its response: as stored, as messages, encoded, and in
    /// libcurl.
    private static let copies = 4
    /// The maximum number of JSON values in the tool calls of a tenant's prompt. No model's context window has more.
    private static let maximumPromptValues = 1_000_000
    /// The largest reservation for one request, in bytes. A longer prompt still reaches the model, whose refusal makes a
    /// conversation compact its history.
    private static let maximumPromptMemory = 256 << 20
    /// The time for which a response waits for memory. It is long, because the provider charges for a dropped response.
    private static let responseMemoryWait = Duration.seconds(60)

    /// Returns the client that a model reference selects, and the model's id at that client.
    package func model(_ reference: String?) throws(ModelError) -> (client: any ChatCompletion, id: String) {
        try checkAllowed(reference)
        if let reference, let client = try catalog?.client(for: reference) { return (client, client.defaultModel) }
        guard let chatCompletion else { throw ModelError(.badConfiguration, "This kernel has no model.") }
        return (chatCompletion, reference ?? chatCompletion.defaultModel)
    }

    /// Throws `badConfiguration` if a user has chosen a model that the operator has not configured.
    package func checkAllowed(_ reference: String?) throws(ModelError) {
        guard let reference, let allowedModels, !allowedModels.contains(reference) else { return }
        throw ModelError(
            .badConfiguration, "The model \"\(reference.prefix(100))\" is not configured.",
            nextStep:
                "Use one of: \(allowedModels.sorted().joined(separator: ", ")). Only an operator can name other models."
        )
    }

    /// Loads the attachments that a model can read from the blob store. Text files become text parts.
    package func loadAttachments(of request: inout ChatRequest) async throws(ModelError) {
        var remaining = Kernel.maximumTotalAttachmentSize
        for index in request.messages.indices.reversed() where !request.messages[index].attachments.isEmpty {
            var parts: [ContentPart] = []
            for part in request.messages[index].parts { parts += try await loaded(part, &remaining) }
            request.messages[index].parts = parts
            request.tokensRead = nil
        }
    }

    private func loaded(_ part: ContentPart, _ remaining: inout Int) async throws(ModelError) -> [ContentPart] {
        guard var attachment = part.attachment else { return [part] }
        let type = attachment.mediaType
        let label = "[\(attachment.label)]"
        let isText = type.hasPrefix("text/") || ["json", "xml", "yaml"].contains(where: type.hasSuffix)
        if let id = attachment.blobID, isText || type.hasPrefix("image/") || type == "application/pdf" {
            do {
                let limit = min(remaining, isText ? Kernel.maximumTextFileSize : Kernel.maximumAttachmentSize)
                if let bytes = try await loadBlob?(id, limit) { attachment.source = .data(bytes) }
            } catch {
                throw ModelError(
                    .serverError, "An attachment could not be read: \(error)", cause: error, isRetriable: true)
            }
        }
        switch attachment.source {
        case .url: return [part]
        case .blob: return [.text("[\(attachment.label). You cannot view it, but tools may be able to read it.]")]
        case .data(let bytes):
            remaining -= bytes.count
            guard isText else { return [.text(label), ContentPart(attachment)] }
            return [.text(label), .text(CombiningMarks.limited(in: String(decoding: bytes, as: UTF8.self)))]
        }
    }

    /// Counts a large prompt against the worker's memory, because it stays there for as long as the model takes.
    ///
    /// - Returns: The counter that adds the response, or `nil` if the work does not count.
    private func countMemory(of request: ChatRequest) async throws(ModelError) -> ResponseMemory? {
        guard let taskMemory else { return nil }
        let valueCount = request.messages.reduce(0) { $0 + $1.embeddedValueCount }
        guard valueCount <= Kernel.maximumPromptValues else {
            throw ModelError(
                .contextLengthExceeded, "The prompt's tool calls have more than \(Kernel.maximumPromptValues) values.")
        }
        var size = valueCount * JSONMeasurement.elementSize
        for message in request.messages {
            // The size derives from the JSON, so it covers every field. A model's client reports what it cannot encode.
            size += (try? MessageCoding.encode(message))?.withUnsafeBytes(JSONMeasurement.decodedSize(of:)) ?? 0
        }
        let promptSize = min(max(size - Kernel.promptAllowance, 0) * Kernel.copies, Kernel.maximumPromptMemory)
        do {
            try await taskMemory.grow(to: promptSize)
        } catch {
            throw ModelError(.overloaded, "The request was not sent: \(error)", cause: error, isRetriable: true)
        }
        return ResponseMemory { excess in
            try await taskMemory.waitToGrow(to: promptSize + excess * Kernel.copies, timeout: Kernel.responseMemoryWait)
        }
    }

    /// Sends one request, applies the usage limits, and records metrics and logs.
    ///
    /// - Parameter receive: A closure that receives the response as it streams, or `nil` to wait for all of it.
    /// - Returns: The response. Its usage is priced, and estimated if the server did not report it.
    package func complete(
        _ original: ChatRequest, receive: (@Sendable (ResponseChunk) async throws -> Void)? = nil
    ) async throws(ModelError) -> ChatResponse {
        var request = original
        let (client, model) = try model(request.settings.model)
        let pricedName = prices.name(forPriceOf: request.settings.model, or: model)
        if request.settings.model != nil { request.settings.model = model }
        let responseMemory = try await countMemory(of: request)
        let settle = try await limiter?.admit(&request, model: pricedName, prices: prices)
        let started = ContinuousClock.now
        let operation = AgentTelemetry.ModelOperation(provider: client.providerName, requestModel: model)
        let receivedBytes = Atomic(0)
        let response: ChatResponse
        do throws(ModelError) {
            response = try await traced(operation.spanName, ofKind: .client) { span throws(ModelError) in
                var response = try await ResponseMemory.use(responseMemory) { () async throws(ModelError) in
                    guard let receive else { return try await client.complete(request) }
                    return try await client.stream(request) { chunk in
                        receivedBytes.add(chunk.byteCount, ordering: .relaxed)
                        try await receive(chunk)
                    }
                }
                if !(client is ExtractiveSummaryModel) {
                    response.usage = prices.priced(response.completeUsage(for: request), of: pricedName)
                }
                operation.describe(model: response.model, response.usage, in: span)
                return response
            }
        } catch {
            operation.record(error, duration: started.duration(to: .now))
            // Models other than `ModelClient` do not notify the observer themselves.
            if error.code == .rateLimited { RateLimitObserver.current?.notify() }
            let generated = request.estimatedOutputTokens(
                receivedBytes: receivedBytes.load(ordering: .relaxed), after: started.duration(to: .now))
            await settle?(error.usage(sentBytes: request.promptBytes, outputTokens: generated))
            logger.debug("\(operation.spanName)", metadata: [AgentTelemetry.Name.errorType: "\(error.code)"])
            throw error
        }
        operation.record(model: response.model, response.usage, duration: started.duration(to: .now))
        recorder?.record(model: response.model)
        recorder?.record(response.usage)
        await settle?(response.usage?.isEstimated == true ? nil : response.usage)
        logger.debug("\(operation.spanName)", metadata: operation.metadata(response))
        switch response.finishReason {
        case .stop, .toolCalls, .length: return response
        case .contentFilter:
            throw ModelError(.contentFiltered, "The content filter of \(response.model) withheld the response.")
        default:
            throw ModelError(
                .badResponse, "The response ended with the finish reason \"\(response.finishReason.rawValue)\".",
                isRetriable: true)
        }
    }
}

extension ResponseChunk {
    fileprivate var byteCount: Int {
        switch self {
        case .text(let piece), .reasoning(let piece): piece.utf8.count
        }
    }
}

extension ChatRequest {
    /// The speed at which a model is assumed to generate output that has not arrived, in tokens per second.
    private static let assumedOutputRate = 100.0

    /// Estimates the output of a request that has ended early.
    ///
    /// The received text is not enough. A request may not be streamed, and providers also bill hidden reasoning.
    func estimatedOutputTokens(receivedBytes: Int, after elapsed: Duration) -> Int {
        let byTime = Int(elapsed / .seconds(1) * ChatRequest.assumedOutputRate)
        return min(max(receivedBytes / TokenEstimate.bytesPerToken, byTime), settings.maxTokens ?? .max)
    }
}
