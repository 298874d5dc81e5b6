import Crypto
import Orchestra
import OrchestraCore

/// An agent and a workflow for the tests of attachments and large values.
enum Archive {
    static let agent = Agent(
        "archivist", instructions: "You compute the checksums of attachments.", tools: [.tool(Checksum.self)])

    struct Checksum: Tool {
        static let description = "Returns the size and the SHA-256 digest of an attachment."
        static let parameters = [
            ToolParameter("blob", "The attachment's id."),
            ToolParameter("seconds", "The time to wait first, so that a test can kill the worker.", range: 0...60),
        ]

        var blob: String
        var seconds: Double?

        func policy() -> ToolPolicy { .readOnly }

        func run(_ context: ToolContext) async throws -> String {
            // The delay lets a test kill processes while the tool is running.
            try await Task.sleep(for: .seconds(seconds ?? 0))
            let contents = try await context.cluster.download(blob: blob)
            return "\(contents.count) \(Hexadecimal.text(of: SHA256.hash(data: contents)))"
        }
    }

    static let repeatText = Activity("repeatText") { (input: Inflate, _) in
        String(repeating: input.text, count: max(input.times, 0))
    }
    static let echoText = Activity("echoText") { (text: String, _) in text }
}

/// Passes a large value from one activity to another, and returns it.
struct Inflate: Workflow {
    var text: String
    var times: Int

    func run(_ context: WorkflowContext) async throws -> String {
        let repeated = try await context.executeActivity(Archive.repeatText, self, step: "repeat")
        return try await context.executeActivity(Archive.echoText, repeated, step: "echo")
    }
}
