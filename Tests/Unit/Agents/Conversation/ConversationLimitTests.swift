import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraKernel
@testable import OrchestraModels
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests the budgets and per-message limits of conversations.
extension ConversationTests {
    @Test func agentAsToolCountsTowardMessageTokenLimit() async throws {
        let words = Mutex((all: 0, answers: 0))
        let model = ScriptedModel(answering: { request in
            let isLead = request.messages[0].content == "lead"
            let answer = isLead ? "" : String(repeating: "well ", count: 100)
            words.withLock { words in
                words.all += request.messages.reduce(0) { $0 + $1.content.split(separator: " ").count }
                words.all += isLead ? 1 : 100
                words.answers += isLead ? 0 : 1
            }
            let question = #"{"input":"what about \#(request.messages.count)?"}"#
            return isLead ? .calling("ask_talker", question) : .assistant(answer)
        })
        let agents = [
            Agent(
                "lead", instructions: "lead", tools: [.agent("talker", description: "Talks.")],
                limits: AgentLimits(maxTurns: 100, maxToolCalls: 100, maxTokens: 5_000)),
            Agent("talker", instructions: "talker"),
        ]
        let cluster = try await TestCluster(Application(agents: agents), model: model)
        let chat = try await cluster.client.conversation("dear", with: "lead")
        await #expect(throws: OrchestraError.self) { try await chat.send("continue") }
        let (all, answers) = words.withLock { $0 }
        #expect(all <= 5_000)
        #expect(answers > 2)
        #expect(try await cluster.client.transcript(in: "dear").usage.totalTokens == all)
    }

    @Test func agentsShareBudget() async throws {
        // The budget covers 300 words. Each request reserves 10 for the response and one per byte of the prompt.
        let paid = Mutex(0)
        let model = ScriptedModel { request in
            let words = request.messages.reduce(2) { $0 + $1.content.split(separator: " ").count }
            paid.withLock { $0 += words }
            #expect(request.settings.maxTokens == 10)
            return "Two words."
        }
        let budget = Budget(name: "desk", limit: .units(0.003))
        let agents = (1...5).map { number in
            Agent("a\(number)", instructions: "Help", settings: ExecutionSettings(maxTokens: 10), budget: budget)
        }
        let cluster = try await TestCluster(Application(agents: agents), model: model)
        let answered = await withTaskGroup(of: Bool.self) { group in
            for number in 0..<100 {
                group.addTask {
                    let question = Conversation(with: "a\(number % 5 + 1)", input: "Hi \(number)")
                    return (try? await cluster.client.start(question).result()) != nil
                }
            }
            return await group.reduce(into: 0) { $0 += $1 ? 1 : 0 }
        }
        let cost = paid.withLock { $0 }
        #expect(cost == answered * 5)
        #expect(cost <= 300)
        #expect(answered > 10, "The unused part of each reservation returns to the budget.")
        let error = await #expect(throws: OrchestraError.self) {
            for _ in 0..<60 {
                _ = try await cluster.client.start(Conversation(with: "a1", input: "Hi")).result()
            }
        }
        #expect(error?.message.contains("left in the budget desk") == true)
    }

    @Test func enforcesTokenAndCostLimitsPerMessage() async throws {
        let model = ScriptedModel(answering: { request in
            request.messages.last?.role == .user && request.messages.count > 2
                ? .assistant("Done.") : .calling("lookUpOrder", #"{"order":"\#(request.messages.count)"}"#)
        })
        func error(_ limits: AgentLimits) async throws -> String? {
            let agent = Agent("desk", instructions: "Help", tools: [.tool(LookUpOrder.self)], limits: limits)
            let cluster = try await TestCluster(Application(agents: [agent]), model: model)
            return await #expect(throws: OrchestraError.self) {
                try await cluster.client.start(Conversation(with: "desk", input: "Hi")).result()
            }?.message
        }
        let tokens = try await error(AgentLimits(maxTurns: 50, maxTokens: 400))
        #expect(tokens?.contains("more than the 400 tokens") == true, "\(tokens ?? "")")
        let cost = try await error(AgentLimits(maxCost: .units(0.001)))
        #expect(cost?.contains("left for this message") == true, "\(cost ?? "")")
    }

    @Test func negativeCallerLimitsDoNotTrap() async throws {
        struct Limiting: Workflow {
            func run(_ context: WorkflowContext) async throws -> String {
                var conversation = Conversation(with: "desk", input: "hello")
                conversation.limits = .init(
                    maxTurns: .min, maxToolCalls: .min, maxTokens: .min, maxCost: Money(micros: .min))
                return try await context.executeChildWorkflow(conversation, step: "ask")
            }
        }
        let cluster = try await TestCluster(
            Application(workflows: [Limiting.self], agents: [Self.desk]), model: Self.model)
        let error = await #expect(throws: OrchestraError.self) { try await cluster.client.start(Limiting()).result() }
        #expect(error?.message.contains("more than the 0 tokens") == true, "\(error?.message ?? "")")
    }
}
