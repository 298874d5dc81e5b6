import OrchestraCore
import OrchestraHTTPClient

/// An error that a model server reported, in a form that is the same for all providers.
struct ServerError: Error {
    /// The HTTP status, or the status in the error object. It is 0 if neither is known.
    var status: Int
    var message: String
    /// The error's code, type and message in lowercase, to search for known phrases.
    var text: String
    /// The request parameter that the error names, if any.
    var parameter: String?
    var head: HTTPResponseHead?

    /// Reads a response whose status is not 200.
    init(_ head: HTTPResponseHead, body: [UInt8]) {
        let document = (try? JSONValue(parsing: body)) ?? .string(String(decoding: body, as: UTF8.self))
        self = ServerError(in: document, status: head.status) ?? ServerError(document, status: head.status)
        self.head = head
    }

    /// Reads the error in a response body or a stream event. Returns `nil` if the document contains none.
    init?(in document: JSONValue, status: Int? = nil) {
        // Gemini wraps its error in an array.
        let document = document.arrayValue?.first ?? document
        let nested = [
            document["error"], document["choices"]?.arrayValue?.first?["error"], document["response"]?["error"],
        ]
        if case let error?? = nested.first(where: { $0 != nil && $0 != .null }) {
            self.init(error, status: status)
        } else if document["type"] == "error" || document["object"] == "error" {
            self.init(document, status: status)
        } else {
            return nil
        }
    }

    private init(_ error: JSONValue, status: Int?) {
        self.status = status ?? error["code"].flatMap { Int($0.text) } ?? error["status_code"]?.integerValue ?? 0
        message = error.stringValue ?? (error["message"] ?? error["detail"])?.text ?? error.jsonText
        // OpenRouter puts the upstream provider's error here.
        if let raw = error["metadata"]?["raw"] { message += ": \(raw.text)" }
        message = message.isEmpty ? "(no message)" : Secrets.shared.redacting(message).truncated(toBytes: 4_000)
        let details = ["code", "type", "status"].compactMap { error[$0]?.stringValue }
        let window = error["n_ctx"]?.integerValue.map { ["n_ctx \($0)"] } ?? []
        text = (details + window + [message]).joined(separator: " ").lowercased()
        parameter = error["param"]?.stringValue
    }

    func mentions(_ phrases: String...) -> Bool { mentions(anyOf: phrases) }
    private func mentions(anyOf phrases: [String]) -> Bool { phrases.contains { text.contains($0) } }

    /// Returns the first number after one of the phrases, if it follows closely.
    func number(after phrases: [String]) -> Int? {
        for case let range? in phrases.map({ text.firstRange(of: $0) }) {
            let digits = text[range.upperBound...].prefix(20).drop { !$0.isNumber }.prefix { $0.isNumber || $0 == "," }
            if let number = Int(digits.filter(\.isNumber)) { return number }
        }
        return nil
    }
}

// MARK: - Classification

extension ServerError {
    private struct Rule {
        var code: ModelError.Code
        var isRetriable = false
        var nextStep: String?
        var phrases: [String]
    }

    /// The errors that are recognized by their wording, because providers report them with varying statuses. The first
    /// rule that matches applies.
    private static let rules = [
        Rule(
            code: .contextLengthExceeded,
            nextStep: "Shorten the text, or choose a model with a larger context window.",
            phrases: [
                "context_length_exceeded", "exceed_context_size", "prompt is too long", "input is too long",
                "maximum context length", "maximum prompt length", "maximum model length", "exceed context limit",
                "exceeds the context window", "available context size", "context size has been exceeded",
                "exceeds the maximum number of tokens", "reduce the length of the messages", "request_too_large",
                "greater than the context length", "exceeds the context length", "exceeded max context length",
                "exceeded model token limit", "context window exceeds limit", "model's context length",
                "range of input length",
                // This request alone exceeds the tokens that the account may use per minute, so a retry cannot help.
                "request too large for",
            ]),
        Rule(
            code: .quotaExhausted, nextStep: "Add credit to the provider's account, or raise its quota.",
            phrases: [
                "insufficient_quota", "credit balance is too low", "insufficient balance", "insufficient credits",
                "billing_hard_limit", "billing_error", "api usage limits", "credits are depleted",
                "blocked_api_access",
            ]),
        Rule(
            code: .contentFiltered,
            phrases: [
                "content_filter", "content_policy", "content management policy", "content exists risk",
                "prohibited_content", "content filtering policy", "requires moderation", "invalid_prompt",
            ]),
        // The server checked what the model generated. Another attempt usually succeeds.
        Rule(
            code: .badResponse, isRetriable: true,
            phrases: [
                "tool_use_failed", "json_validate_failed", "output_parse_failed", "malformed_function_call",
                "error parsing tool call", "failed to parse tool call",
            ]),
        Rule(code: .unauthorized, phrases: ["api key not valid", "api_key_invalid", "invalid_api_key"]),
        // llama.cpp and Ollama report these permanent errors with status 500.
        Rule(
            code: .invalidRequest,
            phrases: ["jinja exception", "roles must alternate", "requires --jinja", "input is not supported"]),
    ]

    /// The phrases that precede the size of the context window.
    private static let windowPhrases = [
        "n_ctx", "maximum context length is", "maximum prompt length is", "maximum model length of",
        "model's context length is", "tokens allowed", "tokens >", "context size (", "for model with",
        "configured limit of",
    ]

    /// The size of the context window in tokens, if the error states it.
    var contextWindow: Int? {
        guard modelError.code == .contextLengthExceeded else { return nil }
        return number(after: ServerError.windowPhrases).flatMap {
            ProviderProfile.validContextWindows.contains($0) ? $0 : nil
        }
    }

    /// Returns an error with the same status whose text is the content of a request.
    ///
    /// Servers quote parts of a request in their errors. If this error would teach the client the same lesson, a caller
    /// may have written that lesson, and it must not apply to other callers.
    func quoting(_ messages: [ChatMessage]) -> ServerError {
        var echo = self
        let texts = messages.flatMap {
            [$0.content, $0.name ?? ""] + $0.toolCalls.flatMap { [$0.name, $0.arguments] }
        }
        echo.text = texts.joined(separator: " ").lowercased()
        echo.parameter = nil
        return echo
    }

    /// Whether the text contains a phrase that precedes the size of a context window.
    var mentionsWindow: Bool { number(after: ServerError.windowPhrases) != nil }

    /// The classified error, which determines whether the caller retries, compacts, falls back or fails.
    var modelError: ModelError {
        let rule = ServerError.rules.first { mentions(anyOf: $0.phrases) } ?? ruleForStatus
        let origin = head == nil ? "The model server reported an error" : "The model server returned status \(status)"
        var error = ModelError(
            rule.code, "\(origin): \(message.prefix(500))", nextStep: rule.nextStep, isRetriable: rule.isRetriable)
        if rule.code == .unauthorized {
            // Providers echo parts of the key here, which redaction cannot recognize, and tenants see this message.
            error.message = "\(origin). It rejected the worker's credentials."
            error.nextStep = "Check model.NAME.key, or the provider's variable, such as OPENAI_API_KEY."
        }
        guard let head else { return error }
        if let shouldRetry = head.header("x-should-retry"), rule.phrases.isEmpty {
            error.isRetriable = RequestRetryPolicy.isRetriable(status: status, shouldRetry: shouldRetry)
        }
        error.retryAfter = RequestRetryPolicy.serverDelay(
            milliseconds: head.header("retry-after-ms"), retryAfter: head.header("retry-after"),
            now: Double(Timestamp.now.millisecondsSinceEpoch) / 1000)
        // Gemini states the delay only in its message.
        if error.retryAfter == nil, let seconds = number(after: ["please retry in"]), seconds < 3_600,
            !text.hasSuffix("ms.")
        {
            error.retryAfter = .seconds(seconds + 1)
        }
        return error
    }

    private var ruleForStatus: Rule {
        switch status {
        case 401, 403: Rule(code: .unauthorized, phrases: [])
        case 402: Rule(code: .quotaExhausted, nextStep: "Add credit to the provider's account.", phrases: [])
        case 300..<400, 404, 405: Rule(code: .badConfiguration, nextStep: "Check the model's URL and id.", phrases: [])
        case 413: Rule(code: .contextLengthExceeded, nextStep: "Send less text or smaller attachments.", phrases: [])
        case 429: Rule(code: .rateLimited, isRetriable: true, phrases: [])
        // Groq reports a lack of capacity with 498.
        case 408, 409, 498, 500..<600: Rule(code: .serverError, isRetriable: true, phrases: [])
        case 400..<500: Rule(code: .invalidRequest, phrases: [])
        case _ where mentions("rate_limit", "too_many_requests"):
            Rule(code: .rateLimited, isRetriable: true, phrases: [])
        case _ where mentions("server_error", "api_error", "overloaded", "timeout", "unavailable"):
            Rule(code: .serverError, isRetriable: true, phrases: [])
        case _ where mentions("invalid_request"): Rule(code: .invalidRequest, phrases: [])
        // The cause is unknown, so retry a limited number of times.
        default: Rule(code: .badResponse, isRetriable: true, phrases: [])
        }
    }
}
