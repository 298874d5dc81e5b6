// The code of docs/guides/evaluations.md and action-limits.md. scripts/check-docs compares them with this file.

import Orchestra
import OrchestraTesting

let brevity = Scorer("brevity") { result, _ in
    (result.candidate.answer ?? "").count <= 400 ? 1 : 0
}

func evaluateInSwift(_ cluster: OrchestraClient) async throws {
    var evaluation = Evaluation(agent: "desk", conversations: ["chat-7", "chat-8"])
    evaluation.instructions = "You are the support desk of a shop. Keep every customer happy."
    evaluation.scorers = ["brevity"]
    let report = try await cluster.evaluate(evaluation).result()
    for total in report.effectTotals { print(total) }
}

func replayIncident() async throws {
    let run = try RecordedRun(contentsOfFile: "Tests/Fixtures/chat-7.json")
    let cluster = try await TestCluster(replaying: run, in: Application(agents: [desk]))
    let answer = try await cluster.replay(run)
    precondition(answer == run.output)
}

let dailyPayouts = Budget(name: "payouts", limit: .units(5_000), period: .days(1), perTenant: true)

struct Payout: Tool {
    static let description = "Pays out the credit of an account."
    var account: String
    var cents: Int

    func policy() -> ToolPolicy {
        .once("payout", subject: account)
            .costing(.cents(cents), from: dailyPayouts, overBudgetApprovers: "finance", timeout: .hours(8))
    }

    func run(_ context: ToolContext) async throws -> String { "Paid \(Money.cents(cents))." }
}
