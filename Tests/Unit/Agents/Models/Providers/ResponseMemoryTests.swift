import OrchestraCore
import OrchestraTestSupport
import Synchronization
import Testing

@testable import OrchestraModels

/// Tests that a response counts against a worker's memory while it arrives.
@Suite(.timeLimit(.minutes(5))) struct ResponseMemoryTests {
    private static let text = JSONValue.string(String(repeating: "a", count: 100_000))
    static let longResponses: [(profile: ProviderProfile, step: @Sendable (Bool) -> ScriptedServer.Step)] = [
        (.vLLM, { .completion(["content": text], isStreamed: $0) }),
        (.vLLM, { .completion(["tool_calls": [["function": ["name": "f", "arguments": text]]]], isStreamed: $0) }),
        (.anthropic, { .blocks([["type": "text", "text": text]], isStreamed: $0) }),
        (.openAI, { .items([["type": "function_call", "name": "f", "arguments": text]], isStreamed: $0) }),
    ]

    /// Sends a request, and returns the number of bytes of its response that have counted.
    private func countedSize(
        of step: ScriptedServer.Step, from profile: ProviderProfile, isStreamed: Bool
    ) async throws -> Int {
        let counted = Mutex(0)
        let memory = ResponseMemory { excess in
            counted.withLock { $0 = max($0, excess) }
            return true
        }
        _ = try await ScriptedProvider.run(profile, [step]) { provider in
            try await ResponseMemory.use(memory) { () async throws(ModelError) in
                try await provider.send(ChatRequest(messages: [.user("Hi.")]), isStreamed: isStreamed)
            }
        }
        return counted.withLock { $0 }
    }

    @Test(arguments: longResponses.indices, [false, true])
    func aLongResponseCountsBeyondItsAllowance(_ index: Int, isStreamed: Bool) async throws {
        let (profile, step) = Self.longResponses[index]
        let size = try await countedSize(of: step(isStreamed), from: profile, isStreamed: isStreamed)
        // The end of a stream does not count, because nothing follows it.
        #expect(size > 10_000)
    }

    @Test func aDroppedResponseIsAnOutageThatCostsMoney() async throws {
        let error = try await ScriptedProvider.run(.vLLM, [.completion(["content": Self.text])]) { provider in
            await errorOf { () async throws(ModelError) in
                try await ResponseMemory.use(ResponseMemory { _ in false }) { () async throws(ModelError) in
                    try await provider.send(ChatRequest(messages: [.user("Hi.")]))
                }
            }
        }
        #expect(error?.code == .overloaded)
        #expect(error?.isOutage == true)
        #expect(error?.isFree == false)
    }

    @Test func theEnvelopesOfAStreamDoNotCount() async throws {
        let token: JSONValue = [
            "id": .string(String(repeating: "i", count: 400)), "choices": [["delta": ["content": "a"]]],
        ]
        let stream = Array(repeating: token, count: 100) + [["choices": [["finish_reason": "stop"]]]]
        #expect(try await countedSize(of: .stream(stream), from: .vLLM, isStreamed: true) == 0)
    }
}
