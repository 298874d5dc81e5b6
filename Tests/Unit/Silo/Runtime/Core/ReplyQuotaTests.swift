import OrchestraCore
import OrchestraGrains
import Testing

@testable import OrchestraSilo

@Suite struct ReplyQuotaTests {
    private let application = Caller(tenant: "acme", user: "ada")

    /// Returns the error code for a command whose tenant has used a percentage of its quota.
    private func refusal(
        at percent: Int, _ lifetime: CompletedReply.Lifetime, from caller: Caller, isEssential: Bool = false
    ) -> OrchestraError.Code? {
        var limits = GrainLimits()
        limits.quotas.replyBytes = PerTenant(standard: 100)
        do {
            try ReplyQuota(tenant: Tenant(owning: "~acme~key"), used: percent, limits: limits)
                .check(
                    CompletedReply(requestID: "id", reply: [], lifetime: lifetime), to: caller, isEssential: isEssential
                )
            return nil
        } catch {
            return error.code
        }
    }

    @Test func acceptedWorkCanUseKeysForLongerThanUsers() {
        #expect(refusal(at: 99, .window, from: application.asUser) == nil)
        #expect(refusal(at: 100, .window, from: application.asUser) == .quotaExceeded)
        #expect(refusal(at: 124, .window, from: application.asUser, isEssential: true) == nil)
        #expect(refusal(at: 124, .window, from: application) == nil)
        #expect(refusal(at: 125, .window, from: application) == .quotaExceeded)
    }

    @Test func repliesThatExpireSoonAreLimitedLast() {
        let brief = CompletedReply.Lifetime.call(end: Timestamp(millisecondsSinceEpoch: 0), timeLeft: .seconds(10))
        #expect(refusal(at: 149, brief, from: application.asUser) == nil)
        #expect(refusal(at: 150, brief, from: application.asUser, isEssential: true) == .overloaded)
    }
}
