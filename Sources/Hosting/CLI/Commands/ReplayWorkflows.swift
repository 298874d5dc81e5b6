import ArgumentParser
import OrchestraAssembly
import OrchestraCore
import OrchestraGrains
import OrchestraNode
import OrchestraSilo
import OrchestraWorkflows

/// `orchestra workflow replay`: checks whether this build is compatible with the running workflows.
struct ReplayWorkflows: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "replay",
        abstract: "Replay the running workflows with this build to check it before deployment.",
        discussion: """
            Run the new build against a cluster that runs the old build. The command lists each workflow that the new
            build would suspend, with the reason, and exits with status 1 if there are any. It changes nothing.

              \(commandName) workflow replay
              \(commandName) workflow replay --silo silo-1:7600 --workflow Article
            """)

    @Option(help: ArgumentHelp("Replay only workflows with this name.", valueName: "name"))
    var workflow: String?

    @OptionGroup var cluster: SiloOptions

    func run(_ application: AssembledApplication) async throws {
        let check = try WorkflowReplayer(
            await cluster.client(), application.workflows)
        let report = try await check.run(named: workflow, timeout: cluster.timeLeft)
        for finding in report.findings {
            Console.print(
                "\(finding.workflow.workflowID) (\(finding.workflow.workflow)): \(finding.problem.consoleText)")
        }
        if report.isIncomplete {
            Console.printError("Some workflows may be missing because a partition is moving or unavailable.")
        }
        guard report.findings.isEmpty else {
            Console.printError("\(report.findings.count) of \(report.count) workflows would be suspended.")
            throw CommandFailure()
        }
        Console.print("Replayed \(report.count) workflows. All are compatible with this build.")
    }
}
