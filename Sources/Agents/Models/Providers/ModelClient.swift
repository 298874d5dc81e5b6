public import OrchestraCore
public import OrchestraHTTPClient
import Synchronization

/// A client for a model server that has one of the APIs of OpenAI or Anthropic.
///
/// Workers create their clients from the configuration. Create one yourself to use a ``ProviderProfile`` of your own:
///
/// ```swift
/// let model = ModelClient(.init(provider: .ollama, model: "qwen3"))
/// let response = try await model.complete(ChatRequest(messages: [.user("Hello")]))
/// ```
///
/// Before each request, the client normalizes the messages for the provider. It retries transient failures with
/// exponential backoff, or after the delay that the server requests. A stream is retried only until its first chunk has
/// been delivered. If the server rejects an optional parameter, the client sends the request again without it.
public final class ModelClient: ChatCompletion, EmbeddingModel {
    /// The connection settings of a model.
    public struct Configuration: Sendable {
        /// The provider's API and quirks.
        public var provider: ProviderProfile
        /// The id of the model to use if a request does not specify one.
        public var model: String
        /// The server's base URL, such as `https://api.openai.com/v1`, or `nil` to use the provider's.
        public var baseURL: String?
        /// The API key, or `nil` to send none.
        public var apiKey: String?
        /// Additional HTTP headers.
        public var headers: [String: String] = [:]
        /// The reasoning effort of requests that do not specify one.
        public var reasoningEffort: ReasoningEffort?
        /// Additional fields of every request body.
        public var options: [String: JSONValue] = [:]
        /// The timeout of one attempt, including the time to read the response. The default is 10 minutes.
        public var timeout = Duration.seconds(600)
        package var retryPolicy = RequestRetryPolicy()

        /// Creates a configuration.
        ///
        /// - Parameters:
        ///   - provider: The provider's profile.
        ///   - model: The id of the model to use if a request does not specify one.
        ///   - baseURL: The server's base URL. The default is the provider's.
        ///   - apiKey: The API key. The default is none.
        public init(provider: ProviderProfile, model: String, baseURL: String? = nil, apiKey: String? = nil) {
            self.provider = provider
            self.model = model
            self.baseURL = baseURL
            self.apiKey = apiKey
        }

        var url: String { baseURL ?? provider.baseURL ?? "" }
    }

    /// The maximum number of times that one request is adjusted after a rejection.
    private static let maximumAdjustments = 8

    /// The connection settings.
    public let configuration: Configuration
    private let http: HTTPClient
    /// The profiles that differ from the configured one because of what the server has reported, by model.
    private let learned = Mutex<[String: ProviderProfile]>([:])

    /// Creates a client.
    ///
    /// - Parameters:
    ///   - configuration: The connection settings.
    ///   - http: The HTTP client that sends the requests. The default is a new one.
    public init(_ configuration: Configuration, http: HTTPClient = HTTPClient()) {
        self.configuration = configuration
        self.http = http
        Secrets.shared.register(configuration.apiKey ?? "")
        Secrets.shared.registerCredentials(inURLs: configuration.url)
    }

    /// The name of the provider's profile.
    public var providerName: String { configuration.provider.name }
    /// The model from the configuration.
    public var defaultModel: String { configuration.model }

    /// Returns a model's context window in tokens, or `nil` if it is unknown.
    ///
    /// A size that the server has reported in an error takes precedence over the provider's profile.
    public func contextWindow(of model: String) -> Int? { profile(of: model).contextWindow }

    /// Sends a request and returns the complete response.
    ///
    /// - Throws: ``ModelError`` if the failure is permanent or the retries are exhausted. Timeouts are not retried.
    public func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
        try await send(request, receive: nil)
    }

    /// Sends a request and streams the response to `receive`.
    ///
    /// - Throws: ``ModelError`` if the failure is permanent or the retries are exhausted. Timeouts are not retried.
    public func stream(
        _ request: ChatRequest, receive: @escaping @Sendable (ResponseChunk) async throws -> Void
    ) async throws(ModelError) -> ChatResponse {
        try await send(request, receive: receive)
    }

    /// Sends a batch of texts to the `/embeddings` endpoint, with the model from the configuration.
    ///
    /// - Throws: ``ModelError`` if the failure is permanent or the retries are exhausted. The code is
    ///   `badConfiguration` for Anthropic's API, which has no embeddings.
    public func embed(_ request: EmbeddingRequest) async throws(ModelError) -> Embeddings {
        guard configuration.provider.api != .messages else {
            throw ModelError(
                .badConfiguration, "The provider \(providerName) has no embeddings.",
                nextStep: "Set agent.embedding.model to a model of an OpenAI-compatible server.")
        }
        var members = configuration.options
        members["model"] = .string(configuration.model)
        members["input"] = .array(request.texts.map(JSONValue.string))
        members["encoding_format"] = "float"
        var policy = configuration.retryPolicy
        if request.isSentOnce { policy.maximumAttempts = 1 }
        var attempts = Attempts(policy, request.timeLeft)
        while true {
            let failure: ModelError
            do {
                var httpRequest = httpRequest(
                    body: .object(members), to: "/embeddings", profile: configuration.provider, isStreamed: false,
                    timeLeft: attempts.timeLeft)
                httpRequest.needsNewConnection = request.isSentOnce
                return try Embeddings(response: await ResponseReader.document(of: httpRequest, http))
            } catch let error as ServerError {
                failure = error.modelError
            } catch {
                failure = (error as? HTTPError).map(ModelError.init) ?? .wrapping(error, in: "Reading the response")
            }
            try await attempts.wait(after: failure)
        }
    }

    private func profile(of model: String) -> ProviderProfile {
        learned.withLock { $0[model] } ?? configuration.provider
    }

    private func send(_ original: ChatRequest, receive: ResponseReader.Receiver?) async throws(ModelError)
        -> ChatResponse
    {
        var request = original
        request.settings.reasoningEffort = request.settings.reasoningEffort ?? configuration.reasoningEffort
        request.settings.other.merge(configuration.options) { own, _ in own }
        let model = request.settings.model ?? configuration.model
        var policy = configuration.retryPolicy
        if request.isSentOnce { policy.maximumAttempts = 1 }
        var attempts = Attempts(policy, request.timeLeft)
        var profile = profile(of: model)
        // An error can quote whatever the server has fetched from a caller's URL.
        let mayLearn = !request.messages.contains { $0.attachments.contains(where: \.isURL) }

        var adjustments: [(adjustment: Adjustment, error: ServerError, body: JSONValue)] = []
        func body(for profile: ProviderProfile) -> JSONValue {
            profile.api.format.body(
                of: WireRequest(
                    request, model: model, profile: profile, provider: tag(profile), isStreamed: receive != nil))
        }
        while true {
            let sent = body(for: profile)
            let reader = ResponseReader(profile: profile, provider: tag(profile), receive: receive)
            let failure: ModelError
            do {
                var httpRequest = httpRequest(
                    body: sent, to: profile.api.format.path, profile: profile, isStreamed: receive != nil,
                    timeLeft: attempts.timeLeft)
                httpRequest.needsNewConnection = request.isSentOnce
                let response = try await reader.read(httpRequest, http).checked(requestedModel: model)
                if !reader.hasDelivered { try await reader.deliver(response.message.chunks) }
                // Remember the adjustments only if the request succeeded without any that are specific to it.
                if mayLearn, adjustments.allSatisfy(\.adjustment.isKept) {
                    for (adjustment, error, body) in adjustments {
                        var echoed = configuration.provider
                        adjustment.apply(error.quoting(request.messages), body, &echoed)
                        if echoed == configuration.provider {
                            learn(about: model) { adjustment.apply(error, body, &$0) }
                        }
                    }
                }
                return response
            } catch let error as ServerError {
                failure = error.modelError
                if mayLearn, let window = error.contextWindow, !error.quoting(request.messages).mentionsWindow {
                    learn(about: model) { $0.contextWindow = window }
                }
                if !reader.hasDelivered, adjustments.count < ModelClient.maximumAdjustments {
                    let adjustment = Adjustment.all.first { adjustment in
                        guard adjustment.codes.contains(failure.code) else { return false }
                        var changed = profile
                        adjustment.apply(error, sent, &changed)
                        return changed != profile && body(for: changed) != sent
                    }
                    if let adjustment {
                        adjustment.apply(error, sent, &profile)
                        adjustments.append((adjustment, error, sent))
                        continue
                    }
                }
            } catch {
                failure = (error as? HTTPError).map(ModelError.init) ?? .wrapping(error, in: "Reading the response")
            }
            if failure.code == .rateLimited { RateLimitObserver.current?.notify() }
            // A worker that has no memory needs the task to end, and a retry would keep the task's memory.
            guard !reader.hasDelivered, failure.code != .overloaded else { throw failure }
            try await attempts.wait(after: failure)
        }
    }

    private func learn(about model: String, _ change: (inout ProviderProfile) -> Void) {
        learned.withLock { change(&$0[model, default: configuration.provider]) }
    }

    /// Returns the identifier for provider data. It contains a hash of the URL, because callers can read the journal.
    private func tag(_ profile: ProviderProfile) -> String {
        let address = Secrets.hidingCredentials(in: configuration.url).withoutTrailingSlashes
        let hash = fnv1a32(address.utf8)
        return "\(profile.name)/\(profile.api.rawValue)/\(String(hash, radix: 16))"
    }

    private func httpRequest(
        body: JSONValue, to path: String, profile: ProviderProfile, isStreamed: Bool, timeLeft: Duration?
    ) -> HTTPRequest {
        var headers = [
            "Content-Type": "application/json", "Accept": isStreamed ? "text/event-stream" : "application/json",
        ]
        if profile.api == .messages { headers["anthropic-version"] = "2023-06-01" }
        if let key = configuration.apiKey {
            headers[profile.keyHeader] = profile.keyHeader == "Authorization" ? "Bearer \(key)" : key
        }
        headers.merge(configuration.headers) { _, own in own }
        // Azure's older URLs end with a query, such as `?api-version=2024-10-21`.
        let base = String(configuration.url.prefix { $0 != "?" })
        let repeatsVersion = base.withoutTrailingSlashes.hasSuffix("/v1") && path.hasPrefix("/v1/")
        return HTTPRequest(
            method: "POST",
            url:
                "\(base.withoutTrailingSlashes)\(path.dropFirst(repeatsVersion ? 3 : 0))\(configuration.url.dropFirst(base.count))",
            headers: headers.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }, body: body.jsonBytes,
            connectTimeout: .seconds(5),
            timeout: max(min(configuration.timeout, timeLeft ?? configuration.timeout), .milliseconds(1)))
    }
}
