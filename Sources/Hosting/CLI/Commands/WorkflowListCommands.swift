import ArgumentParser
import Foundation
import OrchestraCore
import OrchestraGrains
import OrchestraKnowledge
import OrchestraNode
import OrchestraSilo
import OrchestraWorkflows

struct ListWorkflows: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List workflows, newest first.",
        discussion: """
              \(commandName) workflow list --workflow Article --status running,suspended
            """)

    @OptionGroup(title: "Filter") var selection: FilterOptions
    @OptionGroup var page: PageOptions
    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        var client = try await cluster.client()
        if selection.tenant != nil { client = try client.restricted(to: selection.tenant) }
        let list = try await client.workflows(
            matching: selection.filter(), limit: page.limit, after: page.after, timeout: cluster.timeLeft)
        let rows = list.workflows.map { workflow in
            [
                workflow.workflowID, workflow.workflow, workflow.status.rawValue, workflow.acceptedAt.text,
                (workflow.error ?? workflow.customStatus ?? "").shortLine,
            ]
        }
        page.show(
            header: ["ID", "WORKFLOW", "STATUS", "ACCEPTED", "DETAILS"], rows: rows, next: list.next,
            isIncomplete: list.isIncomplete)
    }
}

struct ListApprovals: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "approvals", abstract: "List pending approval requests, oldest first.",
        discussion: """
              \(commandName) workflow approvals --approvers editors
              \(commandName) workflow approve REQUEST_ID --by ada
            """)

    @Option(help: ArgumentHelp("List only the requests for this approver group.", valueName: "group"))
    var approvers: String?

    @OptionGroup var page: PageOptions
    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        let client = try await cluster.client()
        let list = try await client.pendingApprovals(
            for: approvers, limit: page.limit, after: page.after, timeout: cluster.timeLeft)
        page.show(
            list.requests.map(\.consoleText).joined(separator: "\n\n"), next: list.next, isIncomplete: list.isIncomplete
        )
    }
}

/// The pagination options of list commands.
struct PageOptions: ParsableArguments {
    @Option(help: ArgumentHelp("The maximum number of workflows per page, from 1 to 1000.", valueName: "count"))
    var limit = 50

    @Option(help: ArgumentHelp("The cursor that was printed with the previous page.", valueName: "cursor"))
    var after: String?

    mutating func validate() throws {
        guard (1...1_000).contains(limit) else { throw ValidationError("--limit must be from 1 to 1000.") }
    }

    func show(header: [String], rows: [[String]], next: String?, isIncomplete: Bool) {
        let table = rows.isEmpty ? [] : TextTable(header: header, rows: rows).lines
        show(table.joined(separator: "\n"), next: next, isIncomplete: isIncomplete)
    }

    func show(_ results: String, next: String?, isIncomplete: Bool) {
        Console.print(results.isEmpty ? "No results." : results)
        if let next { Console.print("For the next page, pass --after \(next)") }
        if isIncomplete { Console.print("Some results may be missing because a partition is moving or unavailable.") }
    }
}

extension Timestamp {
    fileprivate var text: String {
        Date(self).formatted(.iso8601)
    }
}

extension String {
    fileprivate var shortLine: String {
        let line = split(whereSeparator: \.isNewline).first.map(String.init) ?? ""
        return line.count > 80 ? line.prefix(79) + "…" : line
    }
}
