import Foundation
import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraNode
import OrchestraSilo
import OrchestraWorkflows

/// The example commands that `up` prints after the cluster has started.
struct StartupBanner {
    private let title: String
    /// The arguments of `run`.
    private let arguments: String
    /// The HTTP request body that is equivalent to `arguments`.
    private let body: JSONValue
    /// The name of a conversational agent, if the application has one.
    private let agent: String?
    private let hasSample: Bool
    /// The name of the sample workflow of the `orchestra` executable.
    private static let sampleName = "orchestra-sample"

    init(_ application: AssembledApplication) {
        agent = application.agents.first(where: \.holdsConversations)?.name
        hasSample = application.definition.workflows.contains { $0.name == StartupBanner.sampleName }
        guard let workflow = application.definition.workflows.first(where: { $0.name != StartupBanner.sampleName })
        else {
            let text = "Kafka is a log. Grains are actors. Agents do the work."
            title = "Summarize a text:"
            arguments = FileManager.default.fileExists(atPath: "README.md") ? "--file README.md" : text.shellQuoted
            body = ["workflow": "summarize", "input": .string(text)]
            return
        }
        let input = StartupBanner.example(of: WorkflowFunction(of: workflow).schema)
        title = "Run a workflow:"
        arguments = "--workflow \(workflow.name.shellQuoted) --input \(input.jsonText.shellQuoted)"
        body = ["workflow": .string(workflow.name), "input": input]
    }

    /// Returns the banner's lines.
    ///
    /// - Parameters:
    ///   - directory: The `--data-dir` option with a leading space, or an empty string for the default directory.
    ///   - gateway: The gateway's URL.
    func lines(directory: String, gateway: String) -> [String] {
        let program = programName.shellQuoted
        var lines = [
            "", title, "", "  \(program) run\(directory) \(arguments)", "",
            "  curl -s \(gateway)/v1/workflows -H 'content-type: application/json' \\",
            "    -d \(body.jsonText.shellQuoted)",
            "  curl -s '\(gateway)/v1/workflows/WORKFLOW_ID?wait=30s'",
        ]
        if hasSample {
            lines += ["", "To see a team of agents at work, open \(gateway) and choose \"Run the sample\"."]
        }
        if let agent { lines += ["", "Chat with an agent:", "", "  \(program) chat\(directory) \(agent.shellQuoted)"] }
        return lines
    }

    /// Returns an example value for a JSON Schema. Objects contain only their required properties.
    static func example(of schema: JSONValue) -> JSONValue {
        if let first = schema["enum"]?.arrayValue?.first { return first }
        switch schema["type"]?.stringValue {
        case "string": return "…"
        case "integer", "number": return 1
        case "boolean": return true
        case "array": return .array(schema["items"].map { [example(of: $0)] } ?? [])
        case "object":
            let required = (schema["required"]?.arrayValue ?? []).compactMap(\.stringValue)
            return .object(required.map { ($0, schema["properties"]?[$0].map(example) ?? .null) })
        default: return .null
        }
    }
}

extension WorkflowFunction {
    /// Creates the function of a workflow type that is known only at run time.
    fileprivate init(of type: any Workflow.Type) {
        func make<W: Workflow>(_ type: W.Type) -> WorkflowFunction { WorkflowFunction(type) }
        self = make(type)
    }
}
