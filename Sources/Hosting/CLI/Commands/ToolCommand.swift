import ArgumentParser
import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraNode

/// `orchestra tool`: pauses and resumes tools.
struct ToolCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "tool", abstract: "Pause or resume a tool for the whole cluster.",
        discussion: """
              \(commandName) tool pause refund --reason "The payment provider is down."
              \(commandName) tool resume refund
            """,
        subcommands: [List.self, Pause.self, Resume.self])

    struct List: ApplicationCommand {
        static let configuration = CommandConfiguration(
            abstract: "List the tools, and show which are paused.", discussion: "  \(commandName) tool list")

        @OptionGroup var cluster: SiloOptions

        func run(_ application: AssembledApplication) async throws {
            let pauses = try await cluster.client().pausedTools()
            let rows = application.toolNames.union(pauses.map(\.tool)).sorted().map { name in
                let pause = pauses.first { $0.tool == name }
                return [name, pause.map { "paused since \($0.since.rfc3339)" } ?? "active", pause?.reason ?? ""]
            }
            Console.print(TextTable(header: ["TOOL", "STATE", "REASON"], rows: rows).lines.joined(separator: "\n"))
        }
    }

    struct Pause: ApplicationCommand {
        static let configuration = CommandConfiguration(
            abstract: "Let new calls of a tool wait until it is resumed.",
            discussion: "  \(commandName) tool pause refund --reason \"The payment provider is down.\"")

        @Argument(help: "The name by which models call the tool.")
        var name: String

        @Option(help: ArgumentHelp("An explanation that users of waiting conversations can see.", valueName: "text"))
        var reason: String?

        @OptionGroup var cluster: SiloOptions

        func run(_ application: AssembledApplication) async throws {
            try await cluster.client().pauseTool(name, reason: reason)
            Console.print("Paused \(name). Running calls finish, and new calls wait.")
            // The tool can belong to an MCP server or to another build, so this is not an error.
            guard !application.toolNames.contains(name) else { return }
            Console.printError(
                "warning: This program defines no tool named \(name). If that is a mistake, run `tool resume \(name)`.")
        }
    }

    struct Resume: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Let the waiting calls of a paused tool run.", discussion: "  \(commandName) tool resume refund")

        @Argument(help: "The name by which models call the tool.")
        var name: String

        @OptionGroup var cluster: SiloOptions

        func run() async throws {
            Console.print(try await cluster.client().resumeTool(name) ? "Resumed \(name)." : "\(name) is not paused.")
        }
    }
}

extension AssembledApplication {
    fileprivate var toolNames: Set<String> { Set(allAgents.flatMap(\.ownTools).map(\.name)) }
}
