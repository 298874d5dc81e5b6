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
    static var application: Application {
        let grains: [any Grain.Type] = [
            Counter.self, Register.self, Blob.self, Ledger.self, Fragile.self, Visits.self, Account.self,
        ]
        let application = Application(
            grains: grains + Channels.grains,
            workflows: [Article.self, Telling.self, Inflate.self, Tagged.self] + Workers.workflows + Channels.workflows,
            agents: Article.agents + [Clerk.agent, Clerk.librarian, Archive.agent, Clerk.courier] + Clerk.misers
                + Clerk.conversationalAgents,
            activities: [Archive.repeatText, Archive.echoText] + Workers.activities, topics: Workers.topics
        ).addingGatewayExtensions([SampleExtension.self, FaultyExtension.self])
        guard let url = ProcessInfo.processInfo.environment["POSTGRES_URL"] else { return application }
        return application.usingVectorStore(PostgresVectorStore(url: url))
    }
}
