import Testing

@testable import OrchestraAgents
@testable import OrchestraCore
@testable import OrchestraWorkflows

/// Journals contain these names, so they must not follow the names of the Swift types.
@Suite struct StoredNamesTests {
    @Test func aDryRunIsStoredUnderItsOriginalKey() throws {
        let task = ConversationTask.dryRun(DryRun(.recorded(conversation: "chat", turn: 1)))
        let stored = try JSONValue(parsing: Payload(task).text)
        #expect(stored["rehearse"] != nil)
    }

    @Test func anAnnotatedToolReplyIsStoredByPosition() throws {
        let reply = ToolReply.annotated(text: "Done.", notifications: [], citations: [])
        let stored = try JSONValue(parsing: Payload(reply).text)
        let expected: JSONValue = ["annotated": ["_0": "Done.", "_1": [], "_2": []]]
        #expect(stored == expected)
    }

    @Test func aSubagentCallKeepsItsWorkflowName() {
        #expect(SubagentCall.name == "consultation")
    }
}
