import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraModels
import OrchestraWorkflows

/// The OpenAPI document of a routing table. Its schemas are derived from the types of the handlers.
struct OpenAPIDocument: Sendable {
    let routes: [Routes.Known]
    /// The workflows that callers can start.
    let workflows: [WorkflowFunction]
    /// The program's version.
    let version: String
    /// Whether credentials are optional.
    let isOpen: Bool

    var json: JSONValue {
        let components = SchemaComponents()
        var paths: [JSONValue.Member] = []
        for route in routes {
            let path = "\(route.path)"
            let operations = route.endpoints.filter { $0.method != .head && $0.endpoint.summary != nil }.map {
                ($0.method.rawValue.lowercased(), operation(of: $0.endpoint, at: path, components))
            }
            if !operations.isEmpty { paths.append((path, .object(operations))) }
        }
        describeWorkflowInputs(in: components)
        describeNotificationData(in: components)
        describeAttachmentRules(in: components)
        return [
            "openapi": "3.1.0",
            "info": [
                "title": "Orchestra", "version": .string(version),
                "description":
                    "Manages workflows, approvals, grains and the cluster. Every gateway serves the whole API.",
            ],
            "paths": .object(paths),
            "components": [
                "schemas": components.schemas,
                "securitySchemes": ["key": ["type": "http", "scheme": "bearer"]],
            ],
        ]
    }

    /// Adds the input schema of each workflow to the schema of a start request.
    ///
    /// It is only a refinement, because a generator would drop the whole operation if it could not translate the input
    /// of one workflow.
    private func describeWorkflowInputs(in components: SchemaComponents) {
        let alternatives: [JSONValue] = workflows.map { workflow in
            let input = workflow.soleString == nil ? workflow.schema : ["anyOf": [["type": "string"], workflow.schema]]
            return ["properties": ["workflow": ["const": .string(workflow.name)], "input": input]]
        }
        components.refine(API.StartRequest.self, with: ["anyOf": .array(alternatives)])
    }

    /// Adds the type of each built-in topic's data to the schema of a notification.
    private func describeNotificationData(in components: SchemaComponents) {
        let conditions: [JSONValue] = NotificationEvent.BuiltInTopic.allCases.map { topic in
            // A deletion leaves the data of a notification empty.
            let data: JSONValue = ["anyOf": [components.schema(of: topic.dataType), ["maxProperties": 0]]]
            return [
                "if": ["properties": ["type": ["const": .string(topic.rawValue)]]],
                "then": ["properties": ["data": data]],
            ]
        }
        components.refine(API.Notification.self, with: ["allOf": .array(conditions)])
    }

    /// Adds the rules that an attachment needs an id, a URL or base64 data, and that its size fits in 64 bits.
    private func describeAttachmentRules(in components: SchemaComponents) {
        let base64 = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$"
        let sources: [JSONValue.Member] = [
            ("id", ["type": "string"]), ("url", ["type": "string"]),
            ("data", ["type": "string", "pattern": .string(base64)]),
        ]
        let alternatives: [JSONValue] = sources.map { field, schema in
            ["required": [.string(field)], "properties": .object([(field, schema)])]
        }
        let size: JSONValue = ["minimum": .integer(.min), "maximum": .integer(.max)]
        components.refine(Attachment.self, with: ["anyOf": .array(alternatives), "properties": ["size": size]])
    }

    private func operation(of endpoint: Endpoint, at path: String, _ components: SchemaComponents) -> JSONValue {
        var operation: JSONValue = [
            "operationId": .string(endpoint.name), "summary": .string(endpoint.summary ?? ""),
            "parameters": .array(endpoint.describeParameters(at: path)),
        ]
        if let body = endpoint.requestBody {
            let content = JSONValue.object(body.mediaTypes(components).prefix(1).map(\.self))
            operation.set("requestBody", ["required": .bool(endpoint.needsBody), "content": content])
        }
        if !endpoint.scopes.isEmpty {
            let needed: [JSONValue] = endpoint.scopes.map { ["key": [.string($0.rawValue)]] }
            operation.set("security", .array(isOpen ? needed + [[:]] : needed))
        }
        var success: JSONValue = ["description": .string(endpoint.status.reasonPhrase)]
        if !endpoint.responseContents.isEmpty {
            success.set("content", .object(endpoint.responseContents.flatMap { $0.mediaTypes(components) }))
        }
        let problem: JSONValue = [
            "description": "An error, with a description and a suggested next step.",
            "content": ["application/problem+json": ["schema": components.schema(of: API.Problem.self)]],
        ]
        operation.set("responses", .object([("\(endpoint.status.code)", success), ("default", problem)]))
        return operation
    }
}

extension Endpoint {
    fileprivate func describeParameters(at path: String) -> [JSONValue] {
        let names = path.split(separator: "/").filter { $0.hasPrefix("{") }.map { String($0.dropFirst().dropLast()) }
        let inPath: [JSONValue] = names.map { name in
            let schema = parameters.first { $0.name == name && !$0.isHeader }?.schema
            return [
                "name": .string(name), "in": "path", "required": true,
                "schema": schema ?? ["type": "string", "minLength": 1, "maxLength": 200],
            ]
        }
        let others: [JSONValue] = parameters.filter { $0.isHeader || !names.contains($0.name) }.map { parameter in
            [
                "name": .string(parameter.name), "in": parameter.isHeader ? "header" : "query",
                "description": .string(parameter.help), "schema": parameter.schema,
            ]
        }
        return inPath + others
    }
}

extension Endpoint.Content {
    /// Returns OpenAPI's media type objects by name, the most specific one first.
    fileprivate func mediaTypes(_ components: SchemaComponents) -> [JSONValue.Member] {
        switch self {
        case .json(let type):
            return [("application/json", ["schema": components.schema(of: type)])]
        case .binary:
            // Client generators do not understand a wildcard, so a concrete type comes first.
            let bytes: JSONValue = ["schema": ["type": "string", "format": "binary"]]
            return [("application/octet-stream", bytes), ("*/*", bytes)]
        case .events(let types):
            // OpenAPI 3.1 cannot describe the events of a stream, so an extension lists them.
            let events: [JSONValue] = types.map { ["event": .string($0.eventName), "data": components.schema(of: $0)] }
            // Some tools apply the schema to the whole stream, and others to each event.
            let schema: JSONValue = ["anyOf": [["type": "string"], components.schema(of: API.ServerSentEvent.self)]]
            return [("text/event-stream", ["schema": schema, "x-events": .array(events)])]
        }
    }
}
