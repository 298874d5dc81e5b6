import ArgumentParser
import Foundation
import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraNode

/// A command that needs the application. It receives the application as an argument, because the argument parser
/// creates the commands.
protocol ApplicationCommand: AsyncParsableCommand {
    func run(_ application: AssembledApplication) async throws
}

/// The command line of an application: `orchestra`, or the application's own executable.
struct RootCommand: AsyncParsableCommand {
    static var configuration: CommandConfiguration {
        CommandConfiguration(
            commandName: commandName,
            abstract: "Run and operate durable AI agents and workflows on Kafka.",
            discussion: """
                Start a cluster on this machine, then run a workflow:

                  \(commandName) up
                  \(commandName) run --file README.md

                Flags override ORCHESTRA_* variables, which override orchestra.json. See `\(commandName) config`.
                Exit status: 0 success, 1 failure, 2 invalid configuration, 64 usage error.
                """,
            version: "orchestra \(orchestraVersion)",
            subcommands: [MemberCommand.self],
            groupedSubcommands: [
                CommandGroup(
                    name: "Common",
                    subcommands: [
                        UpCommand.self, RunCommand.self, ChatCommand.self, WorkflowCommand.self, CallCommand.self,
                        EvalCommand.self, ToolCommand.self, KnowledgeCommand.self, KeysCommand.self, DeleteCommand.self,
                    ]),
                CommandGroup(
                    name: "Node",
                    subcommands: [BrokerCommand.self, SiloCommand.self, AgentCommand.self, GatewayCommand.self]),
                CommandGroup(
                    name: "Utility",
                    subcommands: [
                        NewCommand.self, ClusterCommand.self, DoctorCommand.self, BackupCommand.self,
                        RestoreCommand.self, RecoverCommand.self,
                        SchemasCommand.self, ConfigCommand.self,
                    ]),
            ])
    }

    /// Parses and runs a command, and prints any error.
    ///
    /// - Returns: The exit status.
    static func run(arguments: [String], of definition: Application) async -> Int32 {
        let application: AssembledApplication
        do {
            application = try definition.assembledForNodes()
        } catch {
            Console.printError("error: \(describe(error))")
            return ExitStatus.badConfiguration
        }
        do {
            try checkCommandNames(in: arguments)
            var command = try parseAsRoot(arguments)
            if let applicationCommand = command as? any ApplicationCommand {
                try await applicationCommand.run(definition.addingAgents(inFolder: "agents").assembledForNodes())
            } else if var asyncCommand = command as? any AsyncParsableCommand {
                try await asyncCommand.run()
            } else {
                try command.run()
            }
            return 0
        } catch {
            return report(error, application)
        }
    }

    /// Rejects unknown subcommands, which the parser would report only as an "unexpected argument".
    ///
    /// - Throws: A `ValidationError` that suggests the closest command or lists all commands.
    static func checkCommandNames(in arguments: [String]) throws {
        var command: any ParsableCommand.Type = self
        for name in arguments {
            let known = command.configuration.subcommands
            guard !known.isEmpty, !name.hasPrefix("-"), name != "help" else { return }
            guard let next = known.first(where: { $0._commandName == name }) else {
                let names = known.filter { $0.configuration.shouldDisplay }.map { $0._commandName }
                let advice = nearest(to: name, among: names).map { "Did you mean \($0)?" }
                throw ValidationError(
                    "Unknown command \"\(name)\". \(advice ?? "The commands are: \(names.joined(separator: ", ")).")")
            }
            command = next
        }
    }

    /// Prints an error.
    ///
    /// - Returns: The exit status for the error.
    private static func report(_ error: any Error, _ application: AssembledApplication) -> Int32 {
        switch error {
        case let failure as CommandFailure:
            return failure.status
        case let error as OrchestraError:
            Console.printError("error: \(describe(error))")
            return error.code == .badConfiguration ? ExitStatus.badConfiguration : ExitStatus.failure
        case is ConfigurationProblems:
            Console.printError("error: \(describe(error))")
            return ExitStatus.badConfiguration
        default:
            let status = exitCode(for: error)
            // The argument parser formats usage errors, help and the version. Any other error is a failure.
            guard status == .success || status == .validationFailure else {
                Console.printError("error: \(describe(error))")
                return ExitStatus.failure
            }
            // The parser builds help from static properties, which have no access to the application's grains.
            let text = fullMessage(for: error).replacing(CallCommand.grainTableMark, with: application.grainTable)
            if status.isSuccess { Console.print(text) } else { Console.printError(text) }
            return status.rawValue
        }
    }

    /// Returns the text that the console shows for an error.
    static func describe(_ error: any Error) -> String {
        (error as? OrchestraError)?.consoleText ?? "\(error)"
    }
}
