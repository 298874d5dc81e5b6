import Orchestra

/// Agents and tools for the conversation tests.
enum Clerk {
    static let agent = Agent(
        "clerk", description: "Knows counters.", instructions: "You are a clerk who looks after counters.",
        tools: [.tool(Count.self, isPublic: true), .tool(Raise.self)])

    /// The agents for tests that use a small real model.
    static let conversationalAgents = [
        Agent(
            "talker", instructions: "You answer briefly.",
            settings: ExecutionSettings(temperature: 0, maxTokens: 400)),
        Agent(
            "reader", instructions: "You read who somebody is.",
            settings: ExecutionSettings(temperature: 0, maxTokens: 100), output: .json(Person.self)),
    ]

    struct Person: Codable {
        var name: String
        var age: Int
    }

    /// Twenty agents that share a small budget.
    static let misers = (1...20).map { number in
        Agent(
            "miser-\(number)", instructions: "You are a miser.", settings: ExecutionSettings(maxTokens: 20),
            budget: Budget(name: "misers", limit: .cents(50)))
    }

    /// An agent that uses tools from MCP servers. Each test configures the servers.
    static let librarian = Agent(
        "librarian", instructions: "You are a librarian.",
        tools: [
            .mcp("time", policy: .readOnly), .mcp("git", only: ["git_log"], policy: \.annotatedPolicy),
            .mcp("sqlite", policy: \.annotatedPolicy),
        ])

    /// An agent whose tool ends in every way that a call can.
    static let courier = Agent(
        "courier", instructions: "You are a courier with a secret route.", tools: [.tool(Deliver.self, isPublic: true)])

    /// Counts each of its runs in the counter that has the parcel's name.
    struct Deliver: Tool {
        enum Trouble: String, Codable {
            case refusal, lostConnection, hang, approval
        }

        static let description = "Delivers a parcel."
        var parcel: String
        /// The trouble of the first run.
        var trouble: Trouble?

        func policy() -> ToolPolicy {
            .once("deliver", subject: parcel)
                .requiringApproval(from: "lead", timeout: .seconds(1), if: trouble == .approval)
        }

        func run(_ context: ToolContext) async throws -> String {
            if trouble == .refusal { throw ToolError("The recipient refused the parcel.") }
            let runs = try await context.cluster.grain(Counter.self, key: parcel).send(Counter.Add(amount: 1))
            if runs == 1, trouble == .lostConnection { throw OrchestraError(.outcomeUnknown, "The van went silent.") }
            if runs == 1, trouble == .hang { try await Task.sleep(for: .hours(1)) }
            return "Error: 404 is the number of the house."
        }
    }

    struct Count: Tool {
        static let description = "Reads a counter."
        var counter: String

        func policy() -> ToolPolicy { .readOnly }

        func run(_ context: ToolContext) async throws -> Int {
            try await context.cluster.grain(Counter.self, key: counter).query(Counter.Read()).value
        }
    }

    struct Raise: Tool {
        static let description = "Adds to a counter."
        var counter: String
        var amount: Int

        func policy() -> ToolPolicy {
            .once("raise", subject: "\(counter)/\(amount)")
                .requiringApproval(from: "lead", timeout: .hours(1), if: amount >= 100)
        }

        func run(_ context: ToolContext) async throws -> Int {
            try await context.cluster.grain(Counter.self, key: counter).send(
                Counter.Add(amount: amount), requestID: context.idempotencyKey)
        }
    }
}
