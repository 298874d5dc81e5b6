import OrchestraCore
import OrchestraModels

extension API {
    /// The messages of the Model Context Protocol that `/mcp` uses. Its specification explains the fields.
    enum MCP {
        /// A JSON-RPC request, notification or response from a client.
        struct Message: APIValue {
            struct Parameters: APIValue {
                struct Metadata: APIValue {
                    var protocolVersion: String?

                    enum CodingKeys: String, CodingKey {
                        case protocolVersion = "io.modelcontextprotocol/protocolVersion"
                    }
                }

                /// The revision that `initialize` asks for.
                var protocolVersion: String?
                /// The tool to call, and its arguments.
                var name: String?
                var arguments: JSONValue?
                var metadata: Metadata?

                enum CodingKeys: String, CodingKey {
                    case protocolVersion, name, arguments
                    case metadata = "_meta"
                }
            }

            var jsonrpc: String
            /// The request's id. A notification has none.
            var id: JSONValue?
            var method: String?
            /// The parameters. They are decoded separately, because an error in them has its own code.
            var params: JSONValue?
            var result: JSONValue?
            var error: JSONValue?
        }

        struct Success<Result: APIValue>: APIValue {
            var jsonrpc = "2.0"
            var id: JSONValue
            var result: Result
        }

        struct Failure: APIValue {
            struct Details: APIValue {
                var code: Int
                var message: String
                var data: UnsupportedRevision?
            }

            var jsonrpc = "2.0"
            /// The request's id, or `null` if it could not be read.
            var id: JSONValue
            var error: Details
        }

        struct UnsupportedRevision: APIValue {
            var supported: [String]
            var requested: String
        }

        struct Capabilities: APIValue {
            var tools = Empty()
        }

        struct Server: APIValue {
            var name = "orchestra"
            var version: String
        }

        struct Initialization: APIValue {
            var protocolVersion: String
            var capabilities = Capabilities()
            var serverInfo: Server
        }

        struct Discovery: APIValue {
            var resultType = "complete"
            var ttlMs = 60_000
            var cacheScope = "private"
            var supportedVersions: [String]
            var capabilities = Capabilities()
            var metadata: [String: Server]

            enum CodingKeys: String, CodingKey {
                case resultType, ttlMs, cacheScope, supportedVersions, capabilities
                case metadata = "_meta"
            }
        }

        struct Tool: APIValue {
            var name: String
            var description: String
            var inputSchema: JSONValue
        }

        struct ToolList: APIValue {
            var resultType = "complete"
            var ttlMs = 60_000
            var cacheScope = "private"
            var tools: [Tool]
        }

        struct ToolResult: APIValue {
            struct Text: APIValue {
                var type = "text"
                var text: String
            }

            var resultType = "complete"
            var content: [Text]
            var isError: Bool
            var metadata: [String: ToolOutcome]
            /// The output, if it is a JSON object.
            var structuredContent: JSONValue?

            enum CodingKeys: String, CodingKey {
                case resultType, content, isError, structuredContent
                case metadata = "_meta"
            }
        }
    }
}

extension API.MCP.ToolResult {
    init(_ text: String, outcome: ToolOutcome) {
        self.init(content: [Text(text: text)], isError: outcome != .succeeded, metadata: ["orchestra/outcome": outcome])
        // Any other output is only text.
        guard outcome == .succeeded, text.hasPrefix("{"), JSONMeasurement(text: text).isCheapToParse,
            let object = try? JSONValue(parsing: text)
        else { return }
        structuredContent = object
    }
}
