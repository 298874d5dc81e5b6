import OrchestraCore
import Testing

@testable import OrchestraDiscord

@Suite struct DiscordTests {
    @Test(arguments: ["word ", "x", "😀", "e\u{301}", "\u{301}", "line\n"])
    func splitsTextWithinTheLimitAndLosesOnlyWhiteSpace(_ unit: String) {
        let text = String(repeating: unit, count: 4_321)
        let parts = text.messageParts
        #expect(parts.allSatisfy { (1...2_000).contains($0.utf16.count) })
        #expect(parts.joined().utf8.count { $0 > 0x20 } == text.utf8.count { $0 > 0x20 })
    }

    @Test func exhaustedBucketBlocksItsRoutesOnlyForOneResource() {
        var limits = RateLimits()
        let now = ContinuousClock.now
        limits.record("edit", resource: "2", bucket: "messages", delay: nil, now: now)
        limits.record("post", resource: "1", bucket: "messages", delay: .seconds(5), now: now)
        #expect(limits.blockEnd(of: "edit", resource: "1") == now + .seconds(5))
        #expect(limits.blockEnd(of: "post", resource: "2") == nil)
        let slots = (0...50).map { _ in limits.reserveGlobalSlot(now: now) }
        #expect(slots[50] > now + .seconds(1))
    }

    @Test func serversInheritTheDefaultsAndOthersAreIgnored() throws {
        let values = ["token": "t", "agent": "desk", "tenant": "shop", "server.1.roles": "7=lead, 8=manager"]
        let settings = try #require(try DiscordSettings(values, agents: ["desk"]))
        #expect(settings.place(ofServer: "1")?.tenant == "shop")
        #expect(settings.place(ofServer: "1")?.groups(ofRoles: ["8", "9"]) == ["manager"])
        #expect(settings.place(ofServer: "2") == nil)
    }

    @Test(arguments: [
        ("agent", "other"), ("token", "Bot t"), ("scopes", "cluster:operate"), ("server.1.role", "7=lead"),
        ("server.1.roles", "lead"), ("server.1.approvals.channel", "5"), ("tenant", "Shop"),
    ])
    func rejectsInvalidSetting(_ name: String, _ value: String) {
        let error = #expect(throws: OrchestraError.self) {
            try DiscordSettings(["token": "t", "agent": "desk"].merging([name: value]) { $1 }, agents: ["desk"])
        }
        #expect(error?.code == .badConfiguration)
    }

    private func request(details: String, error: String?) -> ApprovalPrompt.Request {
        ApprovalPrompt.Request(
            id: "chat/1", workflow: "chat", title: "Pay?", details: details, isTruncated: false, approvers: "leads",
            since: .now, deadline: .now, error: error)
    }

    @Test func requestThatDoesNotFitInAMessageCannotLetAnActionRun() {
        let long = String(repeating: "x", count: 2_000)
        #expect(request(details: "{}", error: nil).buttons == [.approve, .reject])
        #expect(request(details: long, error: nil).buttons == [.reject])
        #expect(request(details: "{}", error: "Timed out.").buttons == [.happened, .retry, .failed])
        #expect(request(details: long, error: "Timed out.").buttons.isEmpty)
    }

    @Test func requestShowsCharactersThatReorderItsText() {
        #expect(request(details: "Pay \u{202E}900", error: nil).rendered.content.contains(#"Pay \u202e900"#))
    }

    @Test func requestShowsInvisibleCharactersButNotThePartsOfEmoji() {
        let content = request(details: "ad\u{200B}a\u{E0041} \u{2764}\u{FE0F}", error: nil).rendered.content
        #expect(content.contains(#"ad\u200ba\udb40\udc41 "# + "\u{2764}\u{FE0F}"))
        #expect(request(details: "é\u{FE0F}", error: nil).rendered.content.contains(#"é\ufe0f"#))
    }

    @Test func requestWithEscapesAndAWarningFitsInAMessage() {
        let hidden = String(repeating: "\u{E0041}", count: 1_000)
        var request = request(details: hidden, error: hidden)
        request.hasPastDecisions = true
        #expect(request.rendered.content.contains("reset or forked"))
        #expect(request.rendered.content.utf16.count < 1_750)
    }

    @Test func messageWithoutAnswersHasTheKeyByWhichItIsFound() {
        let request = request(details: String(repeating: "x", count: 2_000), error: "Timed out.")
        let components = request.components(key: "0a1b")
        #expect(components.map { $0["custom_id"] } == ["0a1b"] && components.map { $0["disabled"] } == [true])
    }

    @Test func unresolvedOutcomeIsNotReportedAsRejected() {
        var data: JSONValue = ["kind": "approval", "decision": "reject", "timedOut": true]
        #expect(ApprovalButtons.outcome(ofDecision: data).contains("Rejected"))
        data.set("kind", "unknownOutcome")
        #expect(!ApprovalButtons.outcome(ofDecision: data).contains("Rejected"))
    }
}
