import OrchestraTesting
import Testing

@testable import Desk

/// Classifies every email as a complaint, reserves one vase, and then writes a reply.
let model = ScriptedModel(answering: { request in
    let last = request.messages.last?.content ?? ""
    if request.messages[0].content.hasPrefix("Classify") { return .assistant(#"{"kind": "complaint"}"#) }
    if last.hasPrefix("My vase") { return .calling("reserve", #"{"order": "17", "product": "vase", "pieces": 1}"#) }
    return .assistant("A new one is reserved; \(last) are left.")
})

@Test func sendsApprovedReplyToComplaint() async throws {
    let cluster = try await TestCluster(DeskApp.application, model: model)
    let mail = try await cluster.client.start(AnswerMail(mail: "My vase broke!"))
    try await mail.submitApproval("check", Approval(isApproved: true))
    #expect(try await mail.result() == "A new one is reserved; 19 are left.")
}

/// The approval's eight-hour timeout passes in virtual time.
@Test func sendsFallbackWhenApprovalTimesOut() async throws {
    let cluster = try await TestCluster(DeskApp.application, model: model)
    let mail = try await cluster.client.start(AnswerMail(mail: "My vase broke!"))
    #expect(try await mail.result() == "A colleague will call you.")
}
