import Foundation
import OrchestraAgents
import OrchestraCore
import OrchestraEvaluations
import OrchestraModels

extension EvaluationReport {
    /// The maximum number of rows in each list of cases.
    private static let maximumRows = 50

    /// The report for a terminal, with the side effects first.
    var consoleText: String {
        let effects = cases.flatMap { result in
            result.effects.map { [result.id, $0.kind.rawValue, $0.action, $0.subject, $0.amount?.signed ?? ""] }
        }
        let totals =
            effectTotals.map(\.description)
            + (effectTotals.isEmpty && count(.failed) == 0 ? ["No side effect differs."] : [])
        let others = cases.filter { $0.outcome != .same && $0.effects.isEmpty }.sorted {
            $0.outcome.rank < $1.outcome.rank
        }
        let sections = [
            [outcomeSummary], totals.map { $0.withoutControlCharacters },
            EvaluationReport.table(["CASE", "CHANGE", "ACTION", "SUBJECT", "AMOUNT"], effects),
            EvaluationReport.table(
                ["CASE", "OUTCOME", "DETAILS"], others.map { [$0.id, $0.outcome.rawValue, $0.detail] }),
            comparison,
            meanScores.sorted { $0.key < $1.key }.map { "Mean score of \($0): \(String(format: "%.2f", $1))" },
        ]
        return sections.filter { !$0.isEmpty }.map { $0.joined(separator: "\n") }.joined(separator: "\n\n")
    }

    private static func table(_ header: [String], _ rows: [[String]]) -> [String] {
        guard !rows.isEmpty else { return [] }
        let rest = rows.count > maximumRows ? ["Pass --json to see the other \(rows.count - maximumRows) rows."] : []
        return TextTable(header: header, rows: Array(rows.prefix(maximumRows))).lines + rest
    }

    private var comparison: [String] {
        guard cases.contains(where: { $0.candidate.answer != nil }) else { return [] }
        func row(_ name: String, _ value: (Totals) -> String?) -> [String] {
            [name, value(recorded) ?? "-", value(candidate) ?? "-"]
        }
        return TextTable(
            header: ["ANSWERED CASES", "RECORDED", "CANDIDATE"],
            rows: [
                row("Tool calls") { "\($0.toolCalls)" }, row("Tokens") { $0.usage.map { "\($0.totalTokens)" } },
                row("Cost") { $0.usage?.cost?.description },
                row("Median latency") { $0.medianMilliseconds.map { "\($0) ms" } },
            ]
        ).lines
    }
}

extension CaseResult {
    fileprivate var detail: String {
        let unanswered = candidate.toolCalls.first { $0.result == nil }.map {
            "Calls \($0.name) \($0.arguments.jsonText)"
        }
        let text = unanswered ?? "Answers: \(candidate.answer ?? "")"
        return error ?? (text.count > 80 ? "\(text.prefix(80))…" : text)
    }
}

extension CaseResult.Outcome {
    /// The position in lists, which show the most serious outcome first.
    fileprivate var rank: Int { -(CaseResult.Outcome.allCases.firstIndex(of: self) ?? 0) }
}
