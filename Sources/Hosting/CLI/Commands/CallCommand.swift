import ArgumentParser
import Foundation
import Logging
import OrchestraAssembly
import OrchestraCore
import OrchestraGrains
import OrchestraNode
import OrchestraSilo
import OrchestraTransport

/// `orchestra call`: sends one command or query to a grain.
struct CallCommand: ApplicationCommand {
    /// A placeholder in the help text, which ``RootCommand`` replaces with the table of the application's grains.
    static let grainTableMark = "  TYPE  METHOD, METHOD"

    static var configuration: CommandConfiguration {
        CommandConfiguration(
            commandName: "call",
            abstract: "Send a command or a query to a grain and print its reply.",
            discussion: """
                Prints the reply as JSON on standard output. This program has the following grain types and methods:

                \(grainTableMark)

                To call a grain of another program, pass --query or --command.

                  \(commandName) call workflow/WORKFLOW_ID GetStatus
                  \(commandName) call TYPE/KEY METHOD '{"amount": 3}'
                """)
    }

    @Argument(help: ArgumentHelp("The grain's type and key.", valueName: "type/key"))
    var grain: String

    @Argument(help: ArgumentHelp("The name of the command or query.", valueName: "method"))
    var method: String

    @Argument(help: ArgumentHelp("The payload as JSON.", valueName: "json"))
    var payload = "{}"

    @Flag(help: "Send the method as a command, which may change the grain's state.")
    var command = false

    @Flag(help: "Send the method as a read-only query.")
    var query = false

    @Option(help: ArgumentHelp("Commands with the same request ID are deduplicated for 24 hours.", valueName: "id"))
    var requestID: String?

    @OptionGroup var cluster: SiloOptions

    mutating func validate() throws {
        guard !(command && query) else { throw ValidationError("Pass --command or --query, but not both.") }
        try payload.validateJSON("The payload")
    }

    func run(_ application: AssembledApplication) async throws {
        let identity = try GrainID(parsing: grain)
        let request = GrainCallRequest(
            requestID: requestID ?? GeneratedRequestID.make(for: cluster.timeLeft), grain: identity,
            kind: try kind(of: identity.type, in: application),
            method: method, payload: Bytes(payload.utf8), timeLeft: cluster.timeLeft)
        do {
            let reply = try await cluster.connect().handle(request)
            Console.print(String(decoding: reply.payload, as: UTF8.self))
        } catch var error as OrchestraError where error.code == .outcomeUnknown {
            error.nextStep = "Retry with --request-id \(request.requestID). The command is applied at most once."
            throw error
        }
    }
}

extension CallCommand {
    /// Returns whether the method is a command or a query. The flags take precedence over the application's grain
    /// definitions.
    func kind(
        of type: GrainType, in application: AssembledApplication
    ) throws(OrchestraError) -> GrainCallRequest.Kind {
        if command { return .command }
        if query { return .query }
        let known = application.grainMethods
        guard let methods = known[type] else {
            let types = known.keys.map(\.name).sorted().joined(separator: ", ")
            throw OrchestraError(
                .invalidArgument, "This program has no grain type \(type). The available types are: \(types).",
                nextStep: "To call a grain of another program, pass --command or --query.")
        }
        guard let kind = methods[method] else {
            let names = methods.keys.sorted().joined(separator: ", ")
            throw OrchestraError(
                .invalidArgument, "Grain \(type) has no command or query \(method). Its methods are: \(names).",
                nextStep: nearest(to: method, among: Array(methods.keys)).map { "Did you mean \($0)?" })
        }
        return kind
    }
}
