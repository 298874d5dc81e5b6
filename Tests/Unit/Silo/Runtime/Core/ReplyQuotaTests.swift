import OrchestraCore
import OrchestraGrains
import Testing

@testable import OrchestraSilo

@Suite struct ReplyQuotaTests {
    private let application = Caller(tenant: "acme", user: "ada")
    private let brief = CompletedReply.Lifetime.call(end: Timestamp(millisecondsSinceEpoch: 0), timeLeft: .seconds(10))

    private var user: Caller { application.asUser }

    /// Returns the error code for a command whose tenant has a quota of 100 bytes.
    private func refusal(
        at used: ReplySizes, _ lifetime: CompletedReply.Lifetime, from caller: Caller, isEssential: Bool = false,
        replySize: Int = 0
    ) -> OrchestraError.Code? {
        var limits = GrainLimits()
        limits.quotas.replyBytes = PerTenant(standard: 100)
        let quota = ReplyQuota(tenant: Tenant(owning: "~acme~key"), used: used, limits: limits)
        let reply = CompletedReply(requestID: "id", reply: Bytes(repeating: 0, count: replySize), lifetime: lifetime)
        do {
            try quota.check(reply, to: caller, isEssential: isEssential)
            return nil
        } catch {
            return error.code
        }
    }

    @Test func acceptedWorkCanUseKeysForLongerThanUsers() {
        #expect(refusal(at: ReplySizes(chosen: 99), .window, from: user) == nil)
        #expect(refusal(at: ReplySizes(chosen: 100), .window, from: user) == .quotaExceeded)
        #expect(refusal(at: ReplySizes(chosen: 124), .window, from: user, isEssential: true) == nil)
        #expect(refusal(at: ReplySizes(chosen: 124), .window, from: application) == nil)
        #expect(refusal(at: ReplySizes(chosen: 125), .window, from: application) == .quotaExceeded)
    }

    @Test func repliesThatExpireSoonHaveTheirOwnLimit() {
        #expect(refusal(at: ReplySizes(chosen: 1_000, generated: 49), brief, from: user) == nil)
        #expect(refusal(at: ReplySizes(generated: 50), brief, from: user) == .overloaded)
        #expect(refusal(at: ReplySizes(generated: 1_000), .window, from: user) == nil)
    }

    @Test func aFloodOfCommandsCannotPreventARevocation() {
        let used = ReplySizes(chosen: 1_000, generated: 1_000)
        #expect(refusal(at: used, brief, from: user, isEssential: true) == nil)
        #expect(refusal(at: used, brief, from: user, isEssential: true, replySize: 2_000) == .overloaded)
    }
}
