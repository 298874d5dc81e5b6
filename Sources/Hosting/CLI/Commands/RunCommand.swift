import ArgumentParser
import Foundation
import OrchestraCore
import OrchestraHTTPClient
import OrchestraNode
import OrchestraWorkflows

/// `orchestra run`: starts a workflow through a gateway and waits for its result.
struct RunCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "run",
        abstract: "Run a workflow and print its result.",
        discussion: """
            Progress goes to standard error, and the result goes to standard output. The request has an idempotency
            key, so it is retried safely if the connection fails.

              \(commandName) run --file README.md
              \(commandName) run "Kafka is a log. Grains are actors."
              git log | \(commandName) run -
              \(commandName) run --detach --workflow schedule --input '{"workflow": "Report", "cron": "0 8 * * 1-5"}'
              \(commandName) run --workflow Article --input '{"topic": "cats", "length": 300}'
              \(commandName) run --gateway http://gateway:8080 --workflow summarize --file notes.txt
            """)

    @Argument(help: ArgumentHelp("The input text. Use - to read standard input.", valueName: "text"))
    var text: [String] = []

    @Option(help: ArgumentHelp("Read the input text from this UTF-8 file.", valueName: "file"))
    var file: String?

    @Option(help: ArgumentHelp("The workflow's input as JSON, instead of text.", valueName: "json"))
    var input: String?

    @Option(help: ArgumentHelp("The name of the workflow to run.", valueName: "name"))
    var workflow = "summarize"

    @Option(
        help: ArgumentHelp(
            "The gateway's URL. The default is a gateway of the local cluster.", valueName: "url"))
    var gateway: String?

    @Option(
        help: ArgumentHelp("Requests with the same idempotency key start the workflow only once.", valueName: "key"))
    var idempotencyKey: String?

    @Option(help: ArgumentHelp("The workflow's ID. Requests with the same ID start it only once.", valueName: "id"))
    var id: String?

    @Flag(help: "Print the workflow's ID when it is accepted, without waiting for the result.")
    var detach = false

    @Flag(help: "Print the gateway's full JSON response instead of only the result.")
    var json = false

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions

    mutating func validate() throws {
        let given = [file != nil, input != nil, !text.isEmpty].count { $0 }
        guard given > 0 else {
            throw ValidationError("Missing input. Pass text, - for standard input, --file FILE or --input JSON.")
        }
        guard given == 1 else { throw ValidationError("Pass only one of text, --file and --input.") }
        if gateway?.isEmpty == true {
            throw ValidationError("--gateway is empty. Use the form http://host:port, or omit it.")
        }
        try input?.validateJSON("--input")
    }

    func run() async throws {
        let configuration = try options.load()
        let input = try input.map { try JSONValue(parsing: $0) } ?? .string(readText())
        let directory = DataDirectory(path: configuration[ConfigurationKeys.dataDirectory])
        let named = gateway?.withoutTrailingSlashes
        // A result can be as large as a blob, and JSON escapes enlarge it.
        let http = HTTPClient(HTTPClient.Configuration(maximumResponseSize: 2 * GatewayClient.maximumInputSize))
        let client = GatewayClient(
            gateways: { () throws(OrchestraError) in
                if let named { [named] } else { try ClusterState.running(on: directory).gateways }
            },
            send: { request throws(HTTPError) in
                var request = request
                request.headers += configuration.gatewayCredentials
                return try await http.send(request)
            })
        do {
            let response = try await client.run(
                workflow: workflow, input: input, idempotencyKey: idempotencyKey ?? UUID().uuidString, id: id,
                waits: !detach
            ) { Console.printError($0) }
            await http.close()
            if detach { return Console.print(json ? response.json : response.workflowID) }
            try finish(response)
        } catch {
            await http.close()
            throw error
        }
    }

    private func finish(_ response: GatewayClient.WorkflowResponse) throws {
        if json { Console.print(response.json) }
        guard response.status == .completed else {
            Console.printError(
                "error: Workflow \(response.status): \(response.workflow.error ?? "No reason was given.")")
            throw CommandFailure()
        }
        if !json { Console.print(response.output ?? "") }
    }

    // MARK: Input

    private func readText() throws(OrchestraError) -> String {
        let name: String
        let bytes: [UInt8]
        if let file {
            name = file
            bytes = try Self.read(file)
        } else if text == ["-"] {
            name = "Standard input"
            bytes = Self.readStandardInput()
        } else {
            name = "The text"
            bytes = Array(text.joined(separator: " ").utf8)
        }
        guard bytes.count <= GatewayClient.maximumInputSize else {
            throw OrchestraError(
                .tooLarge,
                "\(name) is larger than the workflow input limit of \(GatewayClient.maximumInputSize) bytes.",
                nextStep: "Send a smaller input.")
        }
        if let offset = firstInvalidUTF8Offset(in: bytes) {
            throw OrchestraError(
                .invalidArgument, "\(name) is not valid UTF-8. The first invalid byte is at offset \(offset).",
                nextStep: "Convert it, for example with iconv -t UTF-8.")
        }
        return String(decoding: bytes, as: UTF8.self)
    }

    static func read(_ path: String) throws(OrchestraError) -> [UInt8] {
        do {
            let file = try FileHandle(forReadingFrom: URL(fileURLWithPath: path))
            defer { try? file.close() }
            // Read one byte beyond the limit, which detects an oversized file without reading all of it.
            return Array(try file.read(upToCount: GatewayClient.maximumInputSize + 1) ?? Data())
        } catch {
            throw OrchestraError(
                .invalidArgument, "Cannot read \(path): \(error.reason)", nextStep: "Pass a text file to --file.")
        }
    }

    private static func readStandardInput() -> [UInt8] {
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 64 * 1024)
        while bytes.count <= GatewayClient.maximumInputSize {
            let count = Foundation.read(STDIN_FILENO, &buffer, buffer.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { break }
            bytes.append(contentsOf: buffer[..<count])
        }
        return bytes
    }
}
