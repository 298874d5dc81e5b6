import OrchestraTesting
import Synchronization
import Testing

@Suite struct MemoryTests {
    /// Calls the tool that the message names, and answers with its result. `prompt` returns the instructions.
    private static let model = ScriptedModel(answering: { request in
        let last = request.messages[request.messages.count - 1]
        if last.role == .tool { return .assistant(last.content) }
        let words = last.content.split(separator: " ", maxSplits: 1).map(String.init)
        return words.count == 1 ? .assistant(request.messages[0].content) : .calling(words[0], words[1])
    })

    private static let agents = [
        Agent("personal", instructions: "Help.", memory: .user), Agent("second", instructions: "Help.", memory: .user),
        Agent("own", instructions: "Help.", memory: .agent), Agent("shared", instructions: "Help.", memory: .tenant),
    ]

    private let embeddings = RecordingEmbeddings()

    private func ask(_ client: OrchestraClient, _ text: String, of agent: String = "personal") async throws -> String {
        try await client.start(Conversation(with: agent, input: text)).result()
    }

    @Test func memoryOutlivesItsConversationAndRecordsItsMessage() async throws {
        let cluster = try await TestCluster(Application(agents: Self.agents), model: Self.model)
        let ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
        let chat = try await ada.conversation("chat", with: "personal")
        cluster.failCommits(3)
        _ = try await chat.send(#"remember {"text": "Has a cat.", "profile": true}"#, messageID: "m1")
        _ = try await chat.send(#"remember {"text": " has  a CAT. "}"#, messageID: "m2")
        _ = try await chat.send(#"remember {"text": "Likes tea."}"#)
        try await ada.workflow(Conversation.self, id: "chat").cancel()
        try await cluster.advance(by: .days(30))
        let memories = try await ada.memories(of: .user).list().sorted { $0.text < $1.text }
        #expect(memories.map(\.text) == ["Has a cat.", "Likes tea."])
        #expect([memories[0].source?.conversationID, memories[0].source?.messageID] == ["~acme~chat", "m1"])
        let prompt = try await ask(ada, "prompt", of: "second")
        #expect(prompt.contains("Has a cat.") && !prompt.contains("tea"))
        #expect(try await ask(ada, #"recall {"query": "tea"}"#) == #"{"id":"\#(memories[1].id)","text":"Likes tea."}"#)
        #expect(try await ask(ada, #"forget {"id": "\#(memories[0].id)"}"#) == "Deleted.")
        #expect(try await !ask(ada, "prompt").contains("cat"))
    }

    @Test func rejectsArgumentsWithARepeatedMember() async throws {
        let cluster = try await TestCluster(Application(agents: Self.agents), model: Self.model)
        let ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
        _ = try await ask(ada, #"remember {"text": "Has a cat.", "text": "Has a dog.", "unknown": 1}"#)
        _ = try await ask(ada, #"remember {"text": "Likes tea."}"#)
        let memories = try await ada.memories(of: .user).list()
        #expect(memories.map(\.text) == ["Likes tea."])
    }

    @Test(arguments: ["signal", "note"], [false, true])
    func anotherUsersInstructionsCannotRecallAMemory(channel: String, isOwner: Bool) async throws {
        let pause = Team.Person("pause", group: "staff")
        let team = Team("line", .sequential([pause, Self.agents[0]]))
        let cluster = try await TestCluster(Application(agents: [team.agent, Self.agents[0]]), model: Self.model)
        let ada = try cluster.client(as: Caller(tenant: "acme", user: "ada", groups: ["staff"]))
        let bob = try cluster.client(as: Caller(tenant: "acme", user: "bob", groups: ["staff"]), canManage: true)
        try await ada.memories(of: .user).add("The secret is 42.")
        let run = try await ada.start(Conversation(with: "line", input: "Wait."), id: "run")
        try await cluster.advance(by: .seconds(1))
        let handle = try (isOwner ? ada : bob).workflow(Conversation.self, id: "run")
        let recall = #"recall {"query": "secret"}"#
        if channel == "signal" { try await handle.signal("steer", recall) }
        try await handle.submitApproval(
            "line: pause 1", Approval(isApproved: true, note: channel == "note" ? recall : nil))
        #expect(try await run.result().contains("42") == isOwner)
        #expect(try await ask(ada, recall).contains("42"))
    }

    @Test func noUserOrTenantReachesAnothersMemory() async throws {
        let cluster = try await TestCluster(
            Application(agents: Self.agents), model: Self.model, embeddingModel: embeddings)
        let ada = try cluster.client(as: Caller(tenant: "acme", user: "ad\u{E9}"))
        let secret = try await ada.memories(of: .user).add("The secret is 42.", isInProfile: true)
        #expect(try await ask(ada, #"recall {"query": "secret"}"#).contains("42"))
        let callers = [("acme", "bob"), ("globex", "ad\u{E9}"), (nil, "ad\u{E9}"), ("acme", "ade\u{301}")]
        for other in try callers.map({ try cluster.client(as: Caller(tenant: $0, user: $1)) }) + [cluster.client] {
            for message in [
                #"recall {"query": "secret"}"#, #"recall {"query": "secret", "user": "ada"}"#, "prompt",
                #"forget {"id": "\#(secret.id)"}"#,
            ] {
                #expect(try await !ask(other, message).contains("is 42"))
            }
        }
        #expect(try await ada.memories(of: .user).list() == [secret])
    }

    @Test func sharedScopesStayWithinTheirTenant() async throws {
        let cluster = try await TestCluster(Application(agents: Self.agents), model: Self.model)
        let users = try [("acme", "ada"), ("acme", "bob"), ("globex", "ada")].map {
            try cluster.client(as: Caller(tenant: $0, user: $1))
        }
        for agent in ["own", "shared"] {
            _ = try await ask(users[0], #"remember {"text": "Fact of \#(agent)."}"#, of: agent)
        }
        let recalled = try await ask(users[1], #"recall {"query": "fact"}"#, of: "own")
        #expect(recalled.contains("of own") && !recalled.contains("of shared"))
        #expect(try await ask(users[2], #"recall {"query": "fact"}"#, of: "shared") == "The memory is empty.")
        let error = await #expect(throws: OrchestraError.self) { try await users[1].memories(of: .tenant).list() }
        #expect(error?.code == .forbidden)
    }

    @Test func recallFollowsEditsAndChangesOfTheModel() async throws {
        let cluster = try await TestCluster(
            Application(agents: Self.agents), model: Self.model, embeddingModel: embeddings)
        let memories = try cluster.client.memories(of: .user)
        for number in 0..<40 { try await memories.add("Filler \(number).") }
        let pet = try await memories.add("Owns a dog.")
        func best(_ query: String) async throws -> String {
            String(try await ask(cluster.client, #"recall {"query": "\#(query)"}"#).prefix { $0 != "\n" })
        }
        #expect(try await best("dog").contains("dog"))
        try await memories.edit(pet.id, text: "Owns a cat.")
        #expect(try await best("kitten").contains("cat"))
        embeddings.model.withLock { $0 = WordEmbeddings(id: "other", dimensions: 300, synonyms: ["feline": "cat"]) }
        #expect(try await best("feline").contains("cat"))
        embeddings.failure.withLock { $0 = ModelError(.unauthorized, "") }
        #expect(try await best("cat").contains("cat"))
        #expect(try await memories.add("Owns a dog.").id != pet.id)
    }

    @Test func profileStaysShortAndListsHavePages() async throws {
        let cluster = try await TestCluster(Application(agents: Self.agents), model: Self.model)
        let memories = try cluster.client.memories(of: .user)
        for number in 0..<30 {
            try await memories.add("\(number) " + String(repeating: "x", count: 200), isInProfile: true)
        }
        let first = try await memories.list(limit: 20)
        let all = try await first + memories.list(after: first.last)
        #expect(Set(all.map(\.id)).count == 30)
        #expect(all.count(where: \.isInProfile) == 11)
        #expect(await #expect(throws: OrchestraError.self) { try await memories.add(" ") }?.code == .invalidArgument)
        try await memories.deleteAll()
        #expect(try await memories.list() == [])
        #expect(try await !ask(cluster.client, "prompt").contains("xxx"))
    }
}
