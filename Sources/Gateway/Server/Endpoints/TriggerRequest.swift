import Foundation
import OrchestraCore
import OrchestraWorkflows

/// The body of a request that starts a workflow, such as `{"workflow": "summarize", "input": "…"}`.
///
/// The optional `id` sets the workflow id, and the optional `startAt` delays the start.
struct TriggerRequest: Sendable, Hashable {
    var workflow: String
    /// The workflow's input. A string is stored as plain text, and any other value as JSON.
    var input: Payload
    var id: String?
    var startAt: Timestamp?

    /// Parses a body of UTF-8 JSON.
    ///
    /// - Throws: ``JSONParseError`` for invalid JSON, and for a field that is missing, unknown or of the wrong type.
    init(json body: some Collection<UInt8>) throws(JSONParseError) {
        var texts: [String: String] = [:]
        var input: Payload?
        var parser = JSONParser(Array(body))
        try parser.forEachMember { (name, parser) throws(JSONParseError) in
            switch name {
            case "workflow", "id", "startAt": texts[name] = try parser.string(of: name)
            case "input": input = Payload(try parser.value())
            default:
                throw parser.problem(
                    "unknown field \"\(name)\"; the fields are \"workflow\", \"input\", \"id\" and \"startAt\"")
            }
        }
        try parser.end()
        guard let workflow = texts["workflow"] else {
            throw JSONParseError(reason: "the field \"workflow\" is missing")
        }
        guard let input else { throw JSONParseError(reason: "the field \"input\" is missing") }
        self.workflow = workflow
        self.input = input
        id = texts["id"]
        startAt = try texts["startAt"].map(TriggerRequest.instant)
    }

    private static func instant(_ text: String) throws(JSONParseError) -> Timestamp {
        guard let instant = Timestamp(rfc3339: text) else {
            throw JSONParseError(reason: "\"startAt\" is not a timestamp such as 2027-01-04T08:00:00Z")
        }
        return instant
    }
}
