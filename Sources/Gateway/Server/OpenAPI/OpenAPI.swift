import HTTPTypes
import Hummingbird
import OrchestraCore

extension Routes {
    /// Generates the OpenAPI document from the routing table.
    ///
    /// - Parameters:
    ///   - version: The program's version.
    ///   - schemas: The named schemas that the endpoints refer to.
    func openAPI(version: String, schemas: [(String, JSONValue)]) -> JSONValue {
        let paths = known.compactMap { route -> JSONValue.Member? in
            let operations = route.endpoints.filter { $0.method != .head && $0.endpoint.summary != nil }
            guard !operations.isEmpty else { return nil }
            let path = "\(route.path)"
            let names = path.split(separator: "/").filter { $0.hasPrefix("{") }.map {
                String($0.dropFirst().dropLast())
            }
            return (
                path,
                .object(
                    operations.map { method, endpoint in
                        (method.rawValue.lowercased(), endpoint.operation(in: names, isOpen: access.isOpen))
                    })
            )
        }
        return [
            "openapi": "3.1.0",
            "info": [
                "title": "Orchestra", "version": .string(version),
                "description":
                    "Manages workflows, approvals, grains and the cluster. Every gateway serves the whole API.",
            ],
            "paths": .object(paths),
            "components": [
                "schemas": .object(schemas),
                "securitySchemes": ["key": ["type": "http", "scheme": "bearer"]],
            ],
        ]
    }
}

extension Endpoint {
    /// Returns the endpoint's OpenAPI operation object.
    ///
    /// - Parameters:
    ///   - names: The names of the path parameters.
    ///   - isOpen: Whether credentials are optional.
    fileprivate func operation(in names: [String], isOpen: Bool) -> JSONValue {
        var parameters: [JSONValue] = names.map { name in
            let schema = self.parameters.first { $0.name == name && !$0.isHeader }?.schema
            return [
                "name": .string(name), "in": "path", "required": true,
                "schema": schema ?? ["type": "string", "minLength": 1, "maxLength": 200],
            ]
        }
        parameters += self.parameters.filter { $0.isHeader || !names.contains($0.name) }.map { parameter in
            [
                "name": .string(parameter.name), "in": parameter.isHeader ? "header" : "query",
                "description": .string(parameter.help), "schema": parameter.schema,
            ]
        }
        var members: [JSONValue.Member] = [
            ("operationId", .string(name)), ("summary", .string(summary ?? "")), ("parameters", .array(parameters)),
        ]
        if let body {
            let type = body["format"] == "binary" ? "application/octet-stream" : "application/json"
            let content = JSONValue(dictionaryLiteral: (type, ["schema": body]))
            members.append(("requestBody", ["required": .bool(needsBody), "content": content]))
        }
        if let scope {
            let needed: [JSONValue] = ([scope] + alternativeScopes).map { ["key": [.string($0.rawValue)]] }
            members.append(("security", .array(isOpen ? needed + [[:]] : needed)))
        }
        var success: [JSONValue.Member] = [("description", .string(status.reasonPhrase))]
        if let answer {
            let content: JSONValue = ["schema": answer]
            success.append(("content", .object([contentType: content])))
        }
        let problem: JSONValue = [
            "description": "An error, with a description and a suggested next step.",
            "content": ["application/problem+json": ["schema": .reference("Problem")]],
        ]
        members.append(("responses", .object([("\(status.code)", .object(success)), ("default", problem)])))
        return .object(members)
    }
}

extension JSONValue {
    /// Returns a reference to a schema in the OpenAPI document's components.
    static func reference(_ name: String) -> JSONValue { ["$ref": .string("#/components/schemas/\(name)")] }
}
