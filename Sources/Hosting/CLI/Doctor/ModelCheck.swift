import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraHTTPClient
import OrchestraModels
import OrchestraNode

/// Makes one tool-calling round trip with each model that the configuration or an agent names.
enum ModelCheck {
    private static let timeout = Duration.seconds(180)
    /// The result of the tool, which the model's answer must contain.
    private static let code = "7301"

    static func run(
        configuration: ResolvedConfiguration, application: AssembledApplication, http: HTTPClient,
        report: ([Finding]) -> Void
    ) async {
        for agent in application.allAgents {
            report(
                agent.mcpServers.filter { !configuration.mcpServerNames.contains($0) }.map { server in
                    Finding(
                        .warning,
                        "The agent \(agent.name) uses the MCP server \(server), which is not configured here.",
                        nextStep: "Set agent.mcp.\(server) on its workers.")
                })
        }
        let catalog: ModelCatalog
        do throws(OrchestraError) {
            catalog = try configuration.models(of: application, http: http)
        } catch {
            return report([Finding(.error, error.message, nextStep: error.nextStep)])
        }
        report(catalog.problems(of: application.allAgents).map { Finding(.error, $0) })
        if catalog.defaultModel is ExtractiveSummaryModel {
            report([
                Finding(.ok, "The default model is the built-in summarizer. Set agent.model to use a language model.")
            ])
        }
        if !configuration.hasModelPrices {
            report(
                application.allAgents.filter(\.limitsCost).map { agent in
                    Finding(
                        .warning, "The agent \(agent.name) has a cost limit, but no model prices are configured here.",
                        nextStep: "Set agent.prices on its workers. Without a price, every message fails.")
                })
        }
        report(await checkEmbeddings(configuration: configuration, application: application, catalog: catalog))
        var checked: Set<String> = []
        var references: Set<String?> = []
        for reference in catalog.names + application.allAgents.flatMap(\.modelReferences) + [nil] {
            guard references.insert(reference).inserted else { continue }
            var client: (any ChatCompletion)?
            do { if let reference { client = try catalog.client(for: reference) } } catch { continue }
            let model = client ?? catalog.defaultModel
            let id = client == nil ? reference : nil
            let description = (id.map { "\($0) on the server of " } ?? "") + ModelCatalog.describe(model)
            let isNamed = reference.map(catalog.names.contains) ?? false
            guard !(model is ExtractiveSummaryModel), checked.insert(description).inserted || isNamed else { continue }
            let name = isNamed ? "The model \(reference ?? "") (\(description))" : "The model \(description)"
            report(await roundTrip(model, ExecutionSettings(model: id), name: name))
        }
    }

    private static func checkEmbeddings(
        configuration: ResolvedConfiguration, application: AssembledApplication, catalog: ModelCatalog
    ) async -> [Finding] {
        do {
            guard let model = try configuration.embeddingModel(of: application, among: catalog) else { return [] }
            let embeddings = try await model.embed(EmbeddingRequest(["A test."], timeLeft: timeout))
            try embeddings.validate(count: 1)
            return [
                Finding(
                    .ok, "The embedding model \(model.defaultModel) returns \(embeddings.vectors[0].count) dimensions.")
            ]
        } catch let error as ModelError {
            return [Finding(.error, "The embedding model failed. \(error.message)", nextStep: error.nextStep)]
        } catch {
            return [Finding(.error, RootCommand.describe(error))]
        }
    }

    static func roundTrip(_ model: any ChatCompletion, _ settings: ExecutionSettings, name: String) async -> [Finding] {
        let tool = ToolDefinition(
            name: "get_door_code", description: "Returns the code of a door.",
            parameters: [
                "type": "object", "properties": ["door": ["type": "string", "description": "The door's name."]],
                "required": ["door"], "additionalProperties": false,
            ], allowsStrictMode: true)
        var request = ChatRequest(
            messages: [.system("Use the tools to answer."), .user("What is the code of the front door?")],
            settings: settings, tools: [tool], timeLeft: timeout)
        var stage = "a request with a tool"
        do throws(ModelError) {
            let first = try await model.complete(request)
            guard first.finishReason != .length else { throw ModelError.cutOff(first) }
            let calls = first.message.toolCalls
            guard
                calls.contains(where: {
                    $0.name == tool.name && (try? JSONValue(parsing: $0.arguments))?["door"] != nil
                })
            else {
                return [
                    Finding(
                        .error, "\(name) responds, but did not call the tool that it was asked to use.",
                        nextStep:
                            "Choose a model that supports tools. Start llama.cpp with --jinja, and vLLM with "
                            + "--enable-auto-tool-choice."
                    )
                ]
            }
            stage = "the streamed request with the tool's result"
            request.messages += [first.message] + calls.map { ChatMessage(.tool, code, toolCallID: $0.id) }
            let second = try await model.stream(request) { _ in }
            guard second.message.content.filter(\.isNumber).contains(code) else {
                return [
                    Finding(
                        .error, "\(name) called the tool, but its answer does not contain the tool's result.",
                        nextStep: "Check the server's chat template, or choose a larger model.")
                ]
            }
            var findings = [Finding(.ok, "\(name) calls tools and streams its answer.")]
            if first.usage == nil || second.usage == nil {
                findings.append(
                    Finding(.warning, "\(name) does not report its token usage, so limits and costs use estimates."))
            }
            return findings
        } catch {
            return [Finding(.error, "\(name) failed on \(stage). \(error.message)", nextStep: error.nextStep)]
        }
    }
}
