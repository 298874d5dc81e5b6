import OrchestraAgents
import OrchestraCore
import Testing

@testable import OrchestraGateway
@testable import OrchestraModels

/// Tests how OpenAI-compatible requests are parsed and how the response text is assembled.
@Suite struct ChatEndpointTests {
    private func parse(_ body: JSONValue) throws(Problem) -> CompletionRequest {
        try ChatCompletionsAPI.request(from: RequestBodies.decode(API.ChatCompletionRequest.self, from: body.jsonBytes))
    }

    @Test func usesLastMessageAsInput() throws {
        let question = try parse([
            "model": "desk", "stream": true, "temperature": 0.5, "tools": [["type": "function"]],
            "messages": [
                ["role": "system", "content": "Be brief."], ["role": "user", "content": "Hello"],
                [
                    "role": "assistant",
                    "content": [["type": "text", "text": "Good"], ["type": "text", "text": "day"]],
                ],
                ["role": "user", "content": "Where is it?"],
            ],
        ])
        #expect(question.isStreamed)
        #expect(question.conversation.input == "Where is it?")
        // A system message becomes a user message, so that callers cannot override the agent's instructions.
        #expect(
            question.conversation.history == [
                .user("Be brief."), .user("Hello"), ChatMessage(.assistant, parts: [.text("Good"), .text("day")]),
            ])
    }

    @Test(arguments: [
        (#"{}"#, "model"), (#"{"model": "desk"}"#, "messages"), (#"{"model": "desk", "messages": []}"#, "messages"),
        (#"{"model": "desk", "messages": [{"role": "assistant", "content": "x"}]}"#, "not a user message"),
        (#"{"model": "desk", "messages": [{"role": "tool", "content": "x"}]}"#, "not a user message"),
        (#"{"model": "desk", "messages": [{"role": "user", "content": [{"type": "image_url"}]}]}"#, "image_url"),
        (
            #"{"model": "desk", "messages": [{"role": "user", "content": "x"}], "tools": [{}], "tool_choice": "required"}"#,
            "its own tools"
        ),
        (#"{"model": "desk", "messages": [{"role": "user", "content": "x"}], "n": 2}"#, "one answer"),
    ])
    func rejectsUnsupportedRequests(_ body: String, _ reason: String) throws {
        let body = try JSONValue(parsing: Array(body.utf8))
        let problem = #expect(throws: Problem.self) { try parse(body) }
        #expect(problem?.detail.contains(reason) == true)
        #expect(problem?.nextStep != nil)
    }

    @Test func theURLOfAnAttachmentCountsAsInput() throws {
        let url = "https://example.com/" + String(repeating: "a", count: 10_000)
        let image: JSONValue = ["type": "image_url", "image_url": ["url": .string(url)]]
        let request = try parse(["model": "desk", "messages": [["role": "user", "content": [image]]]])
        #expect(request.size > 10_000)
    }

    @Test func dropsToolResultsOfAnyForm() throws {
        let request = try parse([
            "model": "desk",
            "messages": [["role": "tool", "content": ["a": 1]], ["role": "user", "content": "Hello"]],
        ])
        #expect(request.messages == [.user("Hello")])
    }

    @Test func joinsTextAcrossToolCalls() {
        var text = AnswerText()
        let events: [ConversationEvent] = [
            .message(.user("x")), .text("Let me "), .text("see."), .message(.assistant("Let me see.")),
            .message(ChatMessage(.tool, "7", toolCallID: "1")), .text("Sev"),
        ]
        #expect(events.map { text.apply($0) } == ["", "Let me ", "see.", "", "", "\n\nSev"])
        #expect(text.apply(.restarted) == nil, "Text that was already sent cannot be retracted.")
        #expect(text.apply(.text("Seven")) == "\n\nSeven")
        #expect(text.text == "Let me see.\n\nSeven")
    }
}
