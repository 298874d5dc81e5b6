import ArgumentParser
import Orchestra

/// The executable for the chaos tests. It has all `orchestra` commands, plus commands that generate load.
@main
enum ChaosProgram {
    static func main() async {
        let arguments = Array(CommandLine.arguments.dropFirst())
        let rest = Array(arguments.dropFirst())
        switch arguments.first {
        case "load": await LoadCommand.main(rest)
        case "readback": await ReadbackCommand.main(rest)
        case "fill": await FillCommand.main(rest)
        case "probe": await ProbeCommand.main(rest)
        default: await ChaosApplication.main()
        }
    }
}

struct ChaosApplication: OrchestraApplication {
    static let grains: [any Grain.Type] = [
        Counter.self, Register.self, Blob.self, Ledger.self, Fragile.self, Visits.self,
    ]
    static let workflows: [any Workflow.Type] = [Article.self, Telling.self, Inflate.self] + Workers.workflows
    static let agents =
        Article.agents + [Clerk.agent, Clerk.librarian, Archive.agent] + Clerk.misers + Clerk.conversationalAgents
    static let activities: [any AnyActivity] = [Archive.repeatText, Archive.echoText] + Workers.activities
    static let topics = Workers.topics
}
