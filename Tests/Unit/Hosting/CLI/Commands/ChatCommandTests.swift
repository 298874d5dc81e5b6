import OrchestraWorkflows
import Testing

@testable import OrchestraCLI

@Suite struct ChatCommandTests {
    @Test(arguments: ["You must not buy anything", "yellow ones", "no roses please", "More roses"])
    func aSentenceIsNoDecision(reply: String) { #expect(ChatCommand.decision(in: reply) == nil) }

    @Test func aDecisionCanHaveANote() {
        #expect(ChatCommand.decision(in: "Yes")?.isApproved == true)
        let rejection = ChatCommand.decision(in: "n no roses")
        #expect(rejection?.isApproved == false && rejection?.note == "no roses")
    }
}
