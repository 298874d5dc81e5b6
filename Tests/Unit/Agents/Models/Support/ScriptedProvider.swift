import OrchestraCore
import OrchestraHTTPClient
import OrchestraTestSupport

@testable import OrchestraModels

/// A ``ModelClient`` together with the scripted server that it talks to.
struct ScriptedProvider {
    let client: ModelClient
    let server: ScriptedServer

    /// The bodies of the requests so far.
    var bodies: [JSONValue] { server.requests.map { (try? JSONValue(parsing: $0.body)) ?? .null } }

    static func run<Result>(
        _ profile: ProviderProfile, _ steps: [ScriptedServer.Step], body: (ScriptedProvider) async throws -> Result
    ) async throws -> Result {
        let server = try ScriptedServer(steps)
        return try await server.run { url in
            var configuration = ModelClient.Configuration(provider: profile, model: "m", baseURL: url)
            configuration.retryPolicy.maximumAttempts = 1
            return try await body(ScriptedProvider(client: ModelClient(configuration), server: server))
        }
    }

    func send(_ request: ChatRequest, isStreamed: Bool = false) async throws(ModelError) -> ChatResponse {
        isStreamed ? try await client.stream(request) { _ in } : try await client.complete(request)
    }
}

extension ScriptedServer.Step {
    /// Returns a stream with one event for each value.
    static func stream(_ events: [JSONValue]) -> Self {
        .events(events.map { "data: \($0.jsonText)\n\n" }.joined(), pieceSize: 50)
    }

    /// Returns a chat completion with one message, either as a document or as a stream with one delta.
    static func completion(
        _ message: JSONValue, finish: JSONValue = "stop", usage: JSONValue = nil, isStreamed: Bool = false
    ) -> Self {
        guard isStreamed else {
            return .json(
                (["choices": [["message": message, "finish_reason": finish]], "usage": usage] as JSONValue).jsonText)
        }
        return .stream([
            ["choices": []], ["choices": [["delta": message]]], ["choices": [["finish_reason": finish]]],
            ["choices": [], "usage": usage],
        ])
    }

    /// Returns a response of Anthropic's API. In a stream, each block arrives complete in its first event.
    static func blocks(_ content: [JSONValue], isStreamed: Bool = false) -> Self {
        guard isStreamed else {
            return .json((["content": .array(content), "stop_reason": "end_turn"] as JSONValue).jsonText)
        }
        let starts = content.enumerated().map { index, block -> JSONValue in
            ["type": "content_block_start", "index": .integer(index), "content_block": block]
        }
        return .stream(
            starts + [["type": "message_delta", "delta": ["stop_reason": "end_turn"]], ["type": "message_stop"]])
    }

    /// Returns a response of the Responses API.
    static func items(_ output: [JSONValue], status: JSONValue = "completed", isStreamed: Bool = false) -> Self {
        guard isStreamed else { return .json((["status": status, "output": .array(output)] as JSONValue).jsonText) }
        let done = output.map { item -> JSONValue in ["type": "response.output_item.done", "item": item] }
        return .stream(
            done + [["type": .string("response.\(status.text)"), "response": ["status": status, "output": []]]])
    }

    /// Returns the answer "Hi" in the format of a profile's API.
    static func answer(for profile: ProviderProfile, isStreamed: Bool = false) -> Self {
        switch profile.api {
        case .chatCompletions: .completion(["content": "Hi"], isStreamed: isStreamed)
        case .messages: .blocks([["type": "text", "text": "Hi"]], isStreamed: isStreamed)
        case .responses:
            .items([["type": "message", "content": [["type": "output_text", "text": "Hi"]]]], isStreamed: isStreamed)
        }
    }

    static func error(_ status: Int, _ message: String, code: String? = nil, parameter: String? = nil) -> Self {
        let error: JSONValue = ["message": .string(message), "code": .string(code), "param": .string(parameter)]
        return .response(status: status, body: (["error": error] as JSONValue).jsonText)
    }
}

extension ChatRequest {
    /// Returns the body that a provider receives for this request.
    func body(for profile: ProviderProfile, isStreamed: Bool = false) -> JSONValue {
        profile.api.format.body(
            of: WireRequest(self, model: "m", profile: profile, provider: "p", isStreamed: isStreamed))
    }
}
