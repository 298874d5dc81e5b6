import Foundation
import OrchestraCore
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

/// Tests how an effect record handles effects whose outcome is unknown.
@Suite(.timeLimit(.minutes(5))) struct EffectRecordTests {
    /// Returns a payment whose outcome cannot be reconciled.
    private func payment(
        _ number: String, isIdempotent: Bool = false, in cluster: TestCluster,
        run: @escaping @Sendable (ToolContext) async throws -> MessageContent
    ) throws -> EffectRun {
        let call = ExecutableCall(policy: isIdempotent ? .idempotentPerCall : .oncePerCall, arguments: "{}", run: run)
        return try EffectRun(paying: number, with: call, cluster: cluster.client)
    }

    /// A worker may crash after it pays. The retried task then still carries the operator's verdict on the previous
    /// run.
    @Test func operatorVerdictAppliesToOneRun() async throws {
        let cluster = try await TestCluster()
        let paid = Atomic(0)
        /// Attempts the payment and returns the ID of the run whose outcome is unknown.
        func pay(_ choice: OutcomeResolution? = nil, of run: String? = nil) async throws -> String {
            let effect = try payment("1", in: cluster) { _ in
                paid.add(1, ordering: .relaxed)
                throw OrchestraError(.outcomeUnknown, "the connection broke")
            }
            guard
                case .unknown(let run?, _, _) = try await effect.reply(
                    after: choice.map { ToolTask.Resolution(choice: $0, run: run) })
            else { return "known" }
            return run
        }
        let first = try await pay()
        #expect(try await pay() == first, "A second request for the effect reports the same run.")
        #expect(paid.load(ordering: .relaxed) == 1)
        let second = try await pay(.retry, of: first)
        #expect(paid.load(ordering: .relaxed) == 2)
        #expect(try await pay(.retry, of: first) == second, "The verdict applies only to the first run.")
        #expect(try await pay(.retry) == second)
        #expect(paid.load(ordering: .relaxed) == 2)
        #expect(try await pay(.retry, of: second) != second)
        #expect(paid.load(ordering: .relaxed) == 3)
    }

    /// The payment service is assumed to remember an idempotency key for one day.
    @Test func retriesIdempotentEffectForOneDay() async throws {
        let cluster = try await TestCluster()
        let paid = Atomic(0)
        func pay(_ choice: OutcomeResolution? = nil, of run: String? = nil) async throws -> ToolTask.Reply {
            let effect = try payment("again", isIdempotent: true, in: cluster) { _ in
                guard paid.add(1, ordering: .relaxed).newValue > 2 else {
                    throw OrchestraError(.outcomeUnknown, "the connection broke")
                }
                return "paid"
            }
            return try await effect.reply(after: choice.map { ToolTask.Resolution(choice: $0, run: run) })
        }
        await #expect(throws: OrchestraError.self) { try await pay() }
        try await cluster.advance(by: .hours(20))
        await #expect(throws: OrchestraError.self) { try await pay() }
        #expect(paid.load(ordering: .relaxed) == 2)
        try await cluster.advance(by: .hours(20))
        guard case .unknown(let run?, _, _) = try await pay() else {
            Issue.record("The payment was retried without an operator's verdict.")
            return
        }
        #expect(paid.load(ordering: .relaxed) == 2)
        #expect(try await pay(.retry, of: run) == .ended(result: .succeeded("paid")))
        #expect(paid.load(ordering: .relaxed) == 3)
    }

    /// A tool may throw before it reaches the action, so its error does not show whether an earlier run applied the
    /// effect.
    @Test func toolErrorDoesNotResolveEarlierRuns() async throws {
        let cluster = try await TestCluster()
        let runs = Atomic(0)
        func pay() async throws -> ToolTask.Reply {
            let effect = try payment("refused", isIdempotent: true, in: cluster) { _ in
                guard runs.add(1, ordering: .relaxed).newValue > 1 else {
                    throw OrchestraError(.outcomeUnknown, "the connection broke")
                }
                throw ToolError("closed for today")
            }
            return try await effect.reply()
        }
        await #expect(throws: OrchestraError.self) { try await pay() }
        try await cluster.advance(by: .hours(1))
        #expect(try await pay() == .ended(result: .retryRefused(ToolError("closed for today"))))
        try await cluster.advance(by: .days(2))
        guard case .unknown = try await pay() else {
            Issue.record("No operator verdict was requested.")
            return
        }
        #expect(runs.load(ordering: .relaxed) == 2)
    }

    /// The worker may have applied the effect during its first reservation, before it was presumed dead.
    @Test func secondReservationDoesNotResolveFirstRun() async throws {
        let cluster = try await TestCluster()
        let record = try cluster.client.grain(EffectRecord.self, key: "twice")
        func claim(_ runner: String) async throws -> EffectRecord.ReservationResult {
            while true {
                let standing = try await record.send(
                    EffectRecord.Reserve(runner: runner, arguments: "{}"))
                if standing != .underway { return standing }
            }
        }
        #expect(try await claim("a") == .begin)
        #expect(try await claim("b") == .unclear(run: "a", isOld: false, arguments: "{}"))
        #expect(try await claim("a") == .unclear(run: "a", isOld: false, arguments: "{}"))
        #expect(try await claim("a") == .begin)
        _ = try await record.send(EffectRecord.Settle(runner: "a", end: .notApplied))
        try await cluster.advance(by: .days(2))
        #expect(try await claim("c") == .unclear(run: "a", isOld: true, arguments: "{}"))
    }

    @Test func aResultThatMayBeAnotherUsersIsWithheld() async throws {
        let cluster = try await TestCluster()
        let record = try cluster.client.grain(EffectRecord.self, key: "shared")
        _ = try await record.send(EffectRecord.Reserve(runner: "a", arguments: "{}", user: "ada"))
        _ = try await record.send(EffectRecord.Settle(runner: "a", end: .unknown))
        let retry = EffectRecord.Reserve(runner: "b", arguments: "{}", runWithoutEffect: "a", user: "bob")
        #expect(try await record.send(retry) == .begin)
        let settle = EffectRecord.Settle(runner: "b", end: .applied(receipt: "Ada's receipt"))
        #expect(try await record.send(settle).isResultWithheld)
        #expect(try await record.send(retry) == .erased)
    }

    @Test func aLateResultBelongsToTheUserOfItsRun() async throws {
        let cluster = try await TestCluster()
        let record = try cluster.client.grain(EffectRecord.self, key: "late")
        _ = try await record.send(EffectRecord.Reserve(runner: "a", arguments: "{}", user: "ada"))
        _ = try await record.send(EffectRecord.Settle(runner: "a", end: .unknown))
        // The second run finds that the first has had no effect so far, and starts the tool.
        let second = EffectRecord.Reserve(runner: "b", arguments: "{}", user: "bob")
        _ = try await record.send(second)
        #expect(try await record.send(second) == .begin)
        let call = EffectRecord.Call(user: "ada", arguments: "{}")
        _ = try await record.send(EffectRecord.Settle(runner: "a", end: .applied(receipt: "receipt"), appliedBy: call))
        #expect(try await record.send(second) == .doneForAnotherUser)
    }

    /// No worker was available before the timeout, so an operator paid manually. The workers then recover.
    @Test func manuallyAppliedEffectIsNotRepeated() async throws {
        let cluster = try await TestCluster()
        let paid = Atomic(0)
        let effect = try payment("by-hand", in: cluster) { _ in
            paid.add(1, ordering: .relaxed)
            return "paid"
        }
        let confirmed = ToolTask.Reply.ended(result: .succeeded("An operator confirmed that the action was done."))
        #expect(try await effect.reply(after: ToolTask.Resolution(choice: .happened)) == confirmed)
        #expect(try await effect.reply() == confirmed)
        #expect(paid.load(ordering: .relaxed) == 0)
    }
}
