public import OrchestraCore
import OrchestraGrains
import OrchestraKernel
public import OrchestraWorkflows

extension Activity {
    /// Creates an activity that calls a tool of a Model Context Protocol (MCP) server, which can be in any language.
    ///
    /// ```swift
    /// let countWords = Activity<Text, WordCount>("count-words", server: "python", tool: "count_words")
    /// ```
    ///
    /// The input must encode as a JSON object, which becomes the tool's arguments. The output is decoded from the
    /// tool's structured content, or else from its text. A tool error fails the attempt, and the step's retry policy
    /// applies. The request's `_meta` object has the step's idempotency key as `orchestra/idempotencyKey`.
    ///
    /// - Parameters:
    ///   - name: A stable name of 1 to 100 of the characters `A-Z a-z 0-9 . _ -`.
    ///   - server: The server's name in the setting `agent.mcp.NAME`.
    ///   - tool: The tool's name.
    ///   - pool: The pool whose workers call the server. The default is the default pool.
    ///   - concurrency: The maximum number of calls that one worker makes at a time. The default is the setting
    ///     `agent.concurrency`, or else 256.
    public init(_ name: String, server: String, tool: String, pool: AgentPool = .default, concurrency: Int? = nil) {
        self.init(name, pool: pool, concurrency: concurrency) { (input: Input, context) -> Output in
            guard let servers = context.services.task?.servers else {
                throw OrchestraError(
                    .badConfiguration, "The activity \"\(name)\" calls an MCP server, and a test cluster has none.",
                    nextStep: "Pass an activity with the same name and a closure to the test cluster.")
            }
            let arguments = try JSONValue(parsing: Payload.json(input).text)
            guard arguments.objectValue != nil else {
                throw OrchestraError(
                    .invalidArgument, "The input of \"\(name)\" is \(arguments.kind), but an MCP tool needs an object.",
                    nextStep: "Use a struct whose properties are the tool's parameters.")
            }
            let result = try await servers.named(server).result(
                of: tool, arguments, idempotencyKey: context.idempotencyKey,
                timeout: context.deadline - .now, memory: context.kernel.taskMemory)
            return try Self.output(from: result)
        }
    }

    private static func output(from result: JSONValue) throws -> Output {
        let text = (result["content"]?.arrayValue ?? []).compactMap { $0["text"]?.stringValue }.joined(separator: "\n")
        if result["isError"]?.boolValue == true { throw ToolError(text) }
        if let nothing = NoReply() as? Output { return nothing }
        guard let structured = result["structuredContent"], structured != .null else {
            return try Payload(text: text, isJSON: false).decode(Output.self)
        }
        // Python's SDK wraps a value that is not an object in the member `result`.
        if structured.objectValue?.count == 1, let inner = structured["result"],
            let output = try? MessageCoding.decode(Output.self, from: inner.jsonBytes[...])
        {
            return output
        }
        return try Payload(structured).decode(Output.self)
    }
}
