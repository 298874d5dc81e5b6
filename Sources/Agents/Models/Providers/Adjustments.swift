import OrchestraCore

/// A change of a provider's profile that avoids a known rejection.
///
/// A model's name does not reveal what its server accepts, for example behind a proxy or under an Azure deployment
/// name. The client therefore learns from the rejection and sends the request again.
struct Adjustment: Sendable {
    /// Whether the change describes the model, so that it also applies to later requests. A change that depends on a
    /// message must not be kept, because one caller's input would then affect all others.
    var isKept = true
    /// The kinds of error that the adjustment applies to.
    var codes: Set<ModelError.Code> = [.invalidRequest, .badConfiguration]
    /// Changes the profile if the error is the one that this adjustment avoids.
    var apply: @Sendable (_ error: ServerError, _ body: JSONValue, _ profile: inout ProviderProfile) -> Void

    /// The optional parameters that are dropped if the server rejects them.
    private static let optionalParameters = ["temperature", "top_p", "seed", "stop", "stream_options", "include"]

    /// The adjustments in the order in which they are tried. The first that changes the request applies.
    static let all: [Adjustment] = [
        Adjustment { error, _, profile in
            if profile.api == .chatCompletions, error.mentions("v1/responses") { profile.api = .responses }
        },
        Adjustment { error, body, profile in
            guard let limit = body.outputLimit,
                error.mentions("max_tokens", "max_completion_tokens", "max_output_tokens"),
                let maximum = error.number(
                    after: ["at most", "max_tokens is [1,", "less than or equal to", "max_tokens: \(limit) >"]),
                maximum >= 256, maximum < limit
            else { return }
            profile.maximumOutputTokens = maximum
        },
        // vLLM counts the output limit against the window, even if the prompt is short.
        Adjustment(isKept: false, codes: [.contextLengthExceeded]) { error, body, profile in
            guard let window = error.contextWindow, body.outputLimit ?? 0 > window / 2 else { return }
            profile.maximumOutputTokens = window / 2
        },
        Adjustment { error, body, profile in
            guard error.mentions("max_completion_tokens"), error.isAboutUnsupportedFeature else { return }
            profile.renamedParameters["max_tokens"] = body["max_tokens"] == nil ? nil : "max_completion_tokens"
        },
        Adjustment { error, body, profile in
            guard error.isAboutUnsupportedFeature else { return }
            // Some models accept either `temperature` or `top_p`, so drop `top_p` first.
            let name = optionalParameters.reversed().first { body[$0] != nil && error.names(parameter: $0) }
            if let name { profile.unsupportedParameters.insert(name) }
        },
        Adjustment { error, _, profile in
            if error.parameter == "reasoning.summary" { profile.unsupportedParameters.insert("reasoning.summary") }
            if error.mentions("thinking.type.adaptive") { profile.usesAdaptiveThinking = true }
            if error.mentions("tool_choice"), error.isAboutUnsupportedFeature {
                profile.unsupportedParameters.insert("tool_choice")
            }
            if error.mentions("cache_control") { profile.marksCachedPrefix = false }
            if error.mentions("length of 9") { profile.toolCallIDs = .nineCharacters }
            if error.mentions("roles must alternate", "after role 'tool'") { profile.requiresAlternatingRoles = true }
            if error.mentions("system role not supported", "developer instruction is not enabled", "support 'system'") {
                profile.acceptsSystemMessage = false
            }
        },
        Adjustment { error, _, profile in
            guard profile.toolCallIDs == .unrestricted, error.mentions("tool_calls[", "tool_use.id", "call_id"),
                error.mentions("too long", "match pattern")
            else { return }
            profile.toolCallIDs = .short
        },
        Adjustment { error, _, profile in
            guard error.mentions("missing", "must be passed back") else { return }
            if error.mentions("reasoning_content") { profile.requiresReasoningContent = true }
            if error.mentions("thought_signature") { profile.requiresThoughtSignature = true }
        },
        Adjustment { error, _, profile in
            guard error.mentions("response_format", "json_schema"), error.isAboutUnsupportedFeature else { return }
            profile.acceptsOutputSchema = false
        },
        Adjustment(isKept: false) { error, _, profile in
            if error.mentions("invalid schema", "strict") { profile.usesStrictSchemas = false }
        },
        Adjustment(isKept: false) { error, _, profile in
            // Signatures and encrypted reasoning become invalid when the account or the model changes.
            guard error.mentions("signature", "encrypted", "reasoning", "extra_content", "`thinking`") else { return }
            profile.acceptsProviderData = false
        },
        Adjustment(isKept: false) { error, _, profile in
            if error.mentions("image", "vision", "multimodal", "content must be a string") {
                profile.acceptsImages = false
            }
            if error.mentions("pdf", "document", "file") { profile.acceptsDocuments = false }
        },
    ]
}

extension ServerError {
    fileprivate var isAboutUnsupportedFeature: Bool {
        mentions(
            "unsupported", "not supported", "does not support", "unrecognized", "unknown", "not permitted",
            "not allowed", "unavailable", "deprecated", "cannot both")
    }

    fileprivate func names(parameter name: String) -> Bool {
        parameter == name || ["'\(name)'", "\"\(name)\"", "`\(name)`", ": \(name)"].contains { text.contains($0) }
    }
}

extension JSONValue {
    /// The limit on output tokens in a request body.
    fileprivate var outputLimit: Int? {
        (self["max_tokens"] ?? self["max_completion_tokens"] ?? self["max_output_tokens"])?.integerValue
    }
}
