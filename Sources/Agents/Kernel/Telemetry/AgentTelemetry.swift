import Logging
import Metrics
import OrchestraModels
import Tracing

/// The metrics and span attributes for agents and models.
///
/// Most names follow OpenTelemetry's conventions for generative AI. They are all defined here, because those
/// conventions are not stable yet.
///
/// The spans are `chat {model}`, `embeddings {model}`, `execute_tool {tool}` and `invoke_agent {name}`. Each `chat`
/// span also produces a debug log message. The text of prompts and responses is never recorded.
package enum AgentTelemetry {
    package enum Name {
        package static let operation = "gen_ai.operation.name"
        static let provider = "gen_ai.provider.name"
        static let requestModel = "gen_ai.request.model"
        static let responseModel = "gen_ai.response.model"
        static let finishReasons = "gen_ai.response.finish_reasons"
        static let inputTokens = "gen_ai.usage.input_tokens"
        static let outputTokens = "gen_ai.usage.output_tokens"
        static let tokenType = "gen_ai.token.type"
        static let toolName = "gen_ai.tool.name"
        package static let agentName = "gen_ai.agent.name"
        static let errorType = "error.type"

        static let operationDuration = "gen_ai.client.operation.duration"
        static let tokenUsage = "gen_ai.client.token.usage"
        static let tasks = "orchestra.agent.tasks"
        package static let deadLetters = "orchestra_agent_dead_letters_total"
        static let outcome = "orchestra.outcome"
    }

    /// One request to a model.
    struct ModelOperation {
        /// The kind of request: `chat` or `embeddings`.
        var name = "chat"
        var provider: String
        var requestModel: String

        var spanName: String { "\(name) \(requestModel)" }

        private var dimensions: [(String, String)] {
            [(Name.operation, name), (Name.provider, provider), (Name.requestModel, requestModel)]
        }

        func record(model: String, _ usage: TokenUsage?, duration: Duration) {
            Timer(label: Name.operationDuration, dimensions: dimensions + [(Name.responseModel, model)])
                .record(duration: duration)
            guard let usage else { return }
            for (type, count) in [("input", usage.inputTokens), ("output", usage.outputTokens)] {
                Recorder(label: Name.tokenUsage, dimensions: dimensions + [(Name.tokenType, type)]).record(count)
            }
        }

        func record(_ error: ModelError, duration: Duration) {
            Timer(label: Name.operationDuration, dimensions: dimensions + [(Name.errorType, error.code.rawValue)])
                .record(duration: duration)
        }

        func describe(model: String, _ usage: TokenUsage?, in span: any Tracing.Span) {
            guard span.isRecording else { return }
            span.updateAttributes { attributes in
                for (name, value) in dimensions { attributes[name] = value }
                attributes[Name.responseModel] = model
                if let usage {
                    attributes[Name.inputTokens] = usage.inputTokens
                    attributes[Name.outputTokens] = usage.outputTokens
                }
            }
        }

        func metadata(_ response: ChatResponse) -> Logger.Metadata {
            var metadata: Logger.Metadata = [
                Name.provider: "\(provider)", Name.responseModel: "\(response.model)",
                Name.finishReasons: "\(response.finishReason.rawValue)",
            ]
            if let usage = response.usage {
                metadata[Name.inputTokens] = "\(usage.inputTokens)"
                metadata[Name.outputTokens] = "\(usage.outputTokens)"
            }
            return metadata
        }
    }

    static func recordTool(_ tool: String, duration: Duration) {
        Timer(label: Name.operationDuration, dimensions: [(Name.operation, "execute_tool"), (Name.toolName, tool)])
            .record(duration: duration)
    }

    package static func recordAgent(_ agent: String, outcome: String, duration: Duration) {
        Timer(label: Name.operationDuration, dimensions: [(Name.operation, "invoke_agent"), (Name.agentName, agent)])
            .record(duration: duration)
        Counter(label: Name.tasks, dimensions: [(Name.agentName, agent), (Name.outcome, outcome)]).increment()
    }
}

extension Timer {
    fileprivate func record(duration: Duration) {
        let (seconds, attoseconds) = duration.components
        let (product, overflow) = seconds.multipliedReportingOverflow(by: 1_000_000_000)
        recordNanoseconds(overflow ? .max : product &+ attoseconds / 1_000_000_000)
    }
}
