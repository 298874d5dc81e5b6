import OrchestraCore
import Synchronization
import Testing

@testable import OrchestraWorkflows

@Suite struct LoadedValueBudgetTests {
    private let budget = LoadedValueBudget(limit: 400)

    private func account(_ tenant: String) throws -> LoadedValueBudget.Account {
        LoadedValueBudget.Account(in: budget, tenant: try #require(Tenant(tenant)))
    }

    @Test func aTenantWaitsAtItsShareAndOthersDoNot() throws {
        let first = try account("evil")
        let second = try account("evil")
        try first.reserve(150)
        #expect(#expect(throws: OrchestraError.self) { try second.reserve(150) }?.code == LoadedValueBudget.exhausted)
        try account("acme").reserve(150)
        first.close()
        try second.reserve(150)
    }

    /// A transfer blocks a thread that all tenants share, so it must not wait for the budget.
    @Test func aRefusedTransferIsNotRetried() throws {
        let first = try account("evil")
        let second = try account("evil")
        try first.reserve(200)
        let attempts = Mutex(0)
        let result = SiloBlobs().transfer(for: "~evil~large") { _ throws(OrchestraError) in
            attempts.withLock { $0 += 1 }
            try second.reserve(1)
            return "loaded"
        }
        #expect(throws: OrchestraError.self) { try result.get() }
        #expect(attempts.withLock { $0 } == 1)
        first.close()
    }

    @Test func waitingRunsLeaveRoomForAnyOneValue() throws {
        let waiting = try account("acme")
        try waiting.reserve(100)
        #expect(waiting.mayStayWhileWaiting)
        let large = try account("acme")
        try large.reserve(1_000)
        try large.reserve(1_000)
        #expect(!large.mayStayWhileWaiting)
        try account("other").reserve(150)
        large.close()
        #expect(waiting.mayStayWhileWaiting)
    }
}
