import ArgumentParser
import Foundation
import Orchestra
import OrchestraPostgres

/// The executable for the chaos tests. It has all `orchestra` commands, plus commands that generate load.
@main
enum ChaosProgram {
    static func main() async {
        // The upgrade tests run this program as later releases.
        if let version = ProcessInfo.processInfo.environment["PRETEND_VERSION"].flatMap({ Int($0) }) {
            CompatibilityVersion.pretend(toBe: version)
        }
        let arguments = Array(CommandLine.arguments.dropFirst())
        let rest = Array(arguments.dropFirst())
        switch arguments.first {
        case "load": await LoadCommand.main(rest)
        case "readback": await ReadbackCommand.main(rest)
        case "fill": await FillCommand.main(rest)
        case "probe": await ProbeCommand.main(rest)
        case "echo": await EchoCommand.main(rest)
        default: await ChaosApplication.main()
        }
    }
}

struct ChaosApplication: OrchestraApplication {
    static let grains: [any Grain.Type] =
        [
            Counter.self, Register.self, Blob.self, Ledger.self, Fragile.self, Visits.self, Account.self,
        ] + Channels.grains
    static let workflows: [any Workflow.Type] =
        [Article.self, Telling.self, Inflate.self, Tagged.self] + Workers.workflows + Channels.workflows
    static let agents =
        Article.agents + [Clerk.agent, Clerk.librarian, Archive.agent] + Clerk.misers + Clerk.conversationalAgents
    static let activities: [any AnyActivity] = [Archive.repeatText, Archive.echoText] + Workers.activities
    static let topics = Workers.topics
    static let gatewayExtensions = [SampleExtension.self]
    static let vectorStore = ProcessInfo.processInfo.environment["POSTGRES_URL"].map { PostgresVectorStore(url: $0) }
}
