// The code of docs/guides/teams.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

let author = Agent("author", description: "Writes texts.", instructions: "Write and revise the text.")
let critic = Agent(
    "critic", description: "Finds weaknesses.", instructions: "Criticize the text. Reply APPROVED if it is good.")

let editors = Team(
    "editors", .groupChat([author, critic], answerFrom: author), until: [.mentions("APPROVED", from: critic)])

struct Newsroom: OrchestraApplication {
    static let application = Application(agents: [editors.agent])
}

let pipeline = Team("pipeline", .sequential([researcher, author, proofreader]))

let panel = Team("panel", .concurrent([analyst, critic], summarizer: author))

let workshop = Team(
    "workshop", .groupChat([researcher, author, critic], speaker: .model()), until: [.maxMessages(12)])

let studio = Team(
    "studio", .planAndExecute([author, critic], reviewer: Team.Person("lead", group: "leads"), maxReplans: 2))

let review = Team(
    "review", .groupChat([author, Team.Person("editor", group: "editors", timeout: .hours(4))], answerFrom: author),
    until: [.mentions("Approved."), .maxMessages(6)])

let thrifty = Team(
    "thrifty", .groupChat([author, critic]), maxTokens: 200_000, maxCost: .cents(50),
    budget: Budget(name: "editing", limit: .units(100), period: .days(30)))

func listenToMembers(_ cluster: OrchestraClient) async throws {
    let chat = try await cluster.conversation("chat-7", with: "editors")
    let answer = try await chat.send("Write a slogan for a bakery.") { event in
        if case .member(let name, _, .message(let message)) = event { print("\(name): \(message.content)") }
    }
    _ = answer
}

struct Campaign: Workflow {
    var product: String

    func run(_ context: WorkflowContext) async throws -> String {
        try await context.runTeam(editors, "Write a slogan for \(product).", step: "slogan")
    }
}

struct Debate: Workflow {
    var request: AgentRequest

    func run(_ context: WorkflowContext) async throws -> String {
        var next = request
        var text = ""
        for (turn, name) in ["author", "critic", "author"].enumerated() {
            let answer = try await context.callSubagent(name, next, step: "turn \(turn)")
            guard !answer.isFailure else { throw OrchestraError(.agentFailed, answer.text) }
            try await context.addMessage(answer, step: "add turn \(turn)")
            text = answer.text
            next = AgentRequest("\(name): \(text)", history: next.history + [.user(next.input)])
        }
        return text
    }
}

let debate = Agent("debate", workflow: Debate.self, helpers: [author, critic]) { Debate(request: $0) }
