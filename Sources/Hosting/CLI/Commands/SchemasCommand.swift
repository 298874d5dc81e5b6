import ArgumentParser
import Foundation
import OrchestraAgents
import OrchestraAssembly
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraGrains
import OrchestraHTTPClient
import OrchestraNode
import OrchestraSilo
import OrchestraWorkflows

/// `orchestra schemas`: generates Swift types from Avro schemas and registers schemas.
struct SchemasCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "schemas",
        abstract: "Generate or check Swift types for Avro schemas, or register schemas.",
        subcommands: [Generate.self, Check.self, Register.self])

    /// The locations of the schemas and the generated types.
    struct Folders: ParsableArguments {
        @Option(help: ArgumentHelp("The folder that is searched recursively for *.avsc files.", valueName: "folder"))
        var schemas = "Schemas"

        @Option(help: ArgumentHelp("The folder for the generated Swift files.", valueName: "folder"))
        var output = "Sources/Records"

        @Option(
            name: .customLong("import"), help: ArgumentHelp("The module that the files import.", valueName: "module"))
        var module = "Orchestra"
    }

    struct Generate: ParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Generate Swift types for all schemas, and delete types whose schema was removed.",
            discussion: "  \(commandName) schemas generate --schemas Schemas --output Sources/Records")

        @OptionGroup var folders: Folders

        func run() throws {
            let changed = try SchemaGenerator.generate(
                schemas: folders.schemas, into: folders.output, importing: folders.module)
            for name in changed.sorted() { Console.print("\(folders.output)/\(name)") }
            Console.printError(changed.isEmpty ? "All files are up to date." : "Changed \(changed.count) files.")
        }
    }

    struct Check: ParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Fail if a generated file does not match its schema. Intended for CI.",
            discussion: "  \(commandName) schemas check")

        @OptionGroup var folders: Folders

        func run() throws {
            let differences = try SchemaGenerator.check(
                schemas: folders.schemas, output: folders.output, importing: folders.module)
            guard !differences.isEmpty else { return Console.print("All files are up to date.") }
            for difference in differences { Console.printError("\(folders.output): \(difference)") }
            Console.printError("  → Run `\(programName) schemas generate` and commit the changes.")
            throw CommandFailure()
        }
    }

    struct Register: ApplicationCommand {
        static let configuration = CommandConfiguration(
            abstract: "Register all of this program's schemas, or one schema file under a subject.",
            discussion: """
                Silos register their schemas at every start. Use this command to register them earlier, for example so
                that a deployment fails early. If a change is incompatible, the command prints the registry's error.

                  \(commandName) schemas register --registry http://registry:8081
                  \(commandName) schemas register --subject orders-value Schemas/Order.avsc
                """)

        @Argument(
            help: ArgumentHelp("A schema file. The default is all of this program's schemas.", valueName: "file"))
        var file: String?

        @Option(help: ArgumentHelp("The subject for the file, such as TOPIC-value.", valueName: "subject"))
        var subject: String?

        @OptionGroup(title: "Connections") var connections: ConnectionOptions
        @OptionGroup(title: "Configuration") var options: ConfigurationOptions

        mutating func validate() throws {
            guard (file == nil) == (subject == nil) else {
                throw ValidationError("A file needs --subject SUBJECT, and --subject needs a file.")
            }
        }

        func run(_ application: AssembledApplication) async throws {
            let configuration = try options.load(connections.flags)
            let http = HTTPClient()
            let url = registryURL(configuration)
            let registry = SchemaRegistryClient(configuration, http: http, url: url)
            do {
                if let file, let subject {
                    try await register(file, as: subject, at: registry)
                } else {
                    try await registerAll(of: application, at: registry, names: configuration.clusterNames)
                    Console.print("Registered all of this program's schemas at \(url).")
                }
                await http.close()
            } catch {
                await http.close()
                throw error
            }
        }

        /// Returns the URL of the configured registry, or of the local cluster's registry if none is configured.
        private func registryURL(_ configuration: ResolvedConfiguration) -> String {
            let directory = DataDirectory(path: configuration[ConfigurationKeys.dataDirectory])
            return configuration.optional(ConfigurationKeys.registryURL)
                ?? ClusterState.ifRunning(on: directory)?.registry ?? DefaultAddress.registry
        }

        private func register(_ file: String, as subject: String, at registry: SchemaRegistryClient) async throws {
            let text: String
            do {
                text = try String(contentsOfFile: file, encoding: .utf8)
            } catch {
                throw OrchestraError(
                    .invalidArgument, "Cannot read \(file): \(error.reason)",
                    nextStep: "Specify a file that contains an Avro schema.")
            }
            let schema: AvroSchema
            do {
                schema = try AvroSchema(parsing: text)
            } catch {
                throw OrchestraError(.invalidArgument, "\(file): \(error.message)")
            }
            let id = try await registry.register(subject: subject, schema: schema)
            Console.print("Registered \(subject) with schema ID \(id).")
        }

        private func registerAll(
            of application: AssembledApplication, at registry: SchemaRegistryClient, names: ClusterNames
        ) async throws {
            let codec = RecordCodec(registry: registry, names: names)
            let workflows = try WorkflowCatalog(application.workflows, routes: application.routes)
            let catalog = try GrainCatalog(workflows.hosting(application.grains), codec: codec, limits: GrainLimits())
            try await Silo.registerSchemas(catalog, codec)
        }
    }
}
