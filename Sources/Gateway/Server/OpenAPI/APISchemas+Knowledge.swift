import OrchestraCore
import OrchestraKnowledge

extension APISchemas {
    /// The schemas of the endpoints for memory and knowledge.
    static var knowledge: [(String, JSONValue)] {
        func list(_ items: JSONValue) -> JSONValue { ["type": "array", "items": items] }
        func record(_ properties: [(String, JSONValue)]) -> JSONValue {
            object(properties, required: properties.map(\.0))
        }
        let boolean: JSONValue = ["type": "boolean"]
        let values: JSONValue = ["type": ["object", "null"], "additionalProperties": text]
        let fact: JSONValue = ["type": "string", "minLength": 1, "maxLength": 2_000, "pattern": #"\S"#]
        var source = record([("conversationId", text), ("messageId", text), ("agent", text)])
        source.set("type", ["object", "null"])
        let memory = record([
            ("id", text), ("text", text), ("isInProfile", boolean), ("source", source), ("createdAt", time),
            ("updatedAt", time),
        ])
        let collection = record([
            ("name", text), ("model", textOrNull), ("dimensions", count), ("store", text), ("documents", count),
            ("chunks", count), ("updatedAt", time),
        ])
        let name: JSONValue = ["type": "string", "minLength": 1, "maxLength": 500]
        let document = object([("name", name), ("text", text), ("metadata", values)], required: ["name", "text"])
        let search: [(String, JSONValue)] = [
            ("query", text), ("filter", values),
            ("limit", ["type": ["integer", "null"], "minimum": 1, "maximum": 50, "default": 5]),
            (
                "mode",
                ["enum": .array(SearchMode.allCases.map { .string($0.rawValue) } + [.null]), "default": "vector"]
            ),
        ]
        let passage = record([
            ("marker", text), ("source", text), ("line", count), ("title", text), ("text", text), ("metadata", values),
            ("score", ["type": "number"]),
        ])
        return [
            ("Memory", memory), ("Memories", record([("memories", list(.reference("Memory"))), ("next", textOrNull)])),
            ("NewMemory", object([("text", fact), ("isInProfile", boolean)], required: ["text"], isClosed: true)),
            ("MemoryEdit", object([("text", fact), ("isInProfile", boolean)], required: [], isClosed: true)),
            ("KnowledgeCollections", record([("collections", list(collection))])),
            (
                "KnowledgeDocuments",
                object(
                    [("documents", list(document)), ("replaceFolder", textOrNull)], required: ["documents"],
                    isClosed: true)
            ),
            ("KnowledgeUpdate", record([("workflowId", text)])),
            ("KnowledgeSearch", object(search, required: ["query"], isClosed: true)),
            ("Passages", record([("passages", list(passage))])),
        ]
    }
}
