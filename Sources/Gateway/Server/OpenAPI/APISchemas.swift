import OrchestraCore
import OrchestraWorkflows

/// The JSON schemas of the API's requests and responses, under the names that `/openapi.json` uses.
enum APISchemas {
    static let text: JSONValue = ["type": "string"]
    private static let someText: JSONValue = ["type": "string", "minLength": 1]
    static let textOrNull: JSONValue = ["type": ["string", "null"]]
    static let count: JSONValue = ["type": "integer", "minimum": 0]
    static let time: JSONValue = ["type": ["string", "null"], "format": "date-time"]
    private static let pastDecisions: JSONValue = ["type": "array", "items": .reference("PastDecision")]
    private static let statuses = JSONValue.array(
        [.string("accepted")] + WorkflowSnapshot.Status.allCases.map { .string($0.rawValue) })
    /// A regular expression that matches a comma-separated list of workflow statuses in a query string.
    static let statusList: String = {
        let one = "(" + WorkflowSnapshot.Status.allCases.map(\.rawValue).joined(separator: "|") + ")"
        return "^(\(one)(,\(one))*)?$"
    }()

    static func object(
        _ properties: [(String, JSONValue)], required: [String], isClosed: Bool = false
    ) -> JSONValue {
        var members: [JSONValue.Member] = [
            ("type", "object"), ("properties", .object(properties)),
            ("required", .array(required.map(JSONValue.string))),
        ]
        if isClosed { members.append(("additionalProperties", false)) }
        return .object(members)
    }

    /// A message in a conversation. It needs text, an attachment or both.
    private static var message: JSONValue {
        var schema = object(
            [
                ("agent", someText), ("text", text), ("message", textOrNull),
                (
                    "attachments",
                    [
                        "type": "array", "items": ["type": ["string", "object"]],
                        "maxItems": .integer(WorkflowAdmission.maximumAttachments),
                    ]
                ),
                ("reasoning", ["type": "boolean"]),
                ("ifBusy", ["enum": .array(BusyPolicy.allCases.map { .string($0.rawValue) } + [.null])]),
            ], required: ["agent", "text"], isClosed: true)
        let hasText: JSONValue = ["properties": ["text": someText]]
        let hasAttachment: JSONValue = ["properties": ["attachments": ["minItems": 1]], "required": ["attachments"]]
        schema.set("anyOf", [hasText, hasAttachment])
        return schema
    }

    static func all(_ workflows: [WorkflowFunction]) -> [(String, JSONValue)] {
        let id: JSONValue = [
            "type": "string", "pattern": #"^[^\x00]+$"#, "maxLength": .integer(TriggerEndpoint.maximumIDLength),
        ]
        let triggers = workflows.map { workflow in
            let input = workflow.soleString == nil ? workflow.schema : ["anyOf": [text, workflow.schema]]
            return object(
                [
                    ("workflow", ["const": .string(workflow.name)]), ("input", input), ("id", id),
                    ("startAt", ["type": "string", "format": "date-time"]),
                ], required: ["workflow", "input"], isClosed: true)
        }
        return sessions + knowledge + operations + evaluations + [
            ("Trigger", ["oneOf": .array(triggers)]),
            ("Accepted", object([("workflowId", text), ("status", text)], required: ["workflowId", "status"])),
            (
                "Workflow",
                object(
                    [
                        ("workflowId", text), ("workflow", text), ("status", ["enum": statuses]), ("result", [:]),
                        ("error", textOrNull), ("errorCode", textOrNull), ("customStatus", textOrNull),
                        ("searchAttributes", ["type": "object", "additionalProperties": text]),
                        (
                            "times",
                            object(
                                [("acceptedAt", time), ("startedAt", time), ("finishedAt", time)], required: [])
                        ),
                        ("owner", text), ("pastDecisions", pastDecisions), ("trace", text),
                        ("steps", ["type": "array", "items": .reference("Step")]),
                    ], required: ["workflowId", "status"])
            ),
            (
                "Step",
                object(
                    [
                        ("name", text), ("kind", text), ("target", text),
                        ("status", ["enum": ["waiting", "completed", "failed", "cancelled"]]), ("attempts", count),
                        ("worker", textOrNull), ("queuedAt", time), ("startedAt", time), ("finishedAt", time),
                        ("output", [:]), ("error", text), ("progress", text), ("workflowId", text), ("approval", text),
                        ("model", text),
                        ("approvalRequest", .reference("ApprovalRequest")),
                    ], required: ["name", "kind", "status"])
            ),
            (
                "WorkflowList",
                object(
                    [
                        ("workflows", ["type": "array", "items": .reference("Workflow")]), ("next", textOrNull),
                        ("incomplete", ["type": "boolean"]),
                    ], required: ["workflows", "next"])
            ),
            (
                "ChatRequest",
                object(
                    [
                        ("model", text),
                        (
                            "messages",
                            [
                                "type": "array", "minItems": 1,
                                "items": object(
                                    [
                                        ("role", ["enum": ["system", "developer", "user", "assistant"]]),
                                        ("content", [:]),
                                    ],
                                    required: ["role", "content"]),
                            ]
                        ), ("stream", ["type": ["boolean", "null"]]),
                    ], required: ["model", "messages"])
            ),
            (
                "ResponseRequest",
                object(
                    [
                        ("model", text), ("input", ["type": ["string", "array"]]), ("instructions", textOrNull),
                        ("previous_response_id", textOrNull), ("stream", ["type": ["boolean", "null"]]),
                    ], required: ["model", "input"])
            ),
            (
                "Blob",
                object(
                    [("id", text), ("mediaType", text), ("name", textOrNull), ("size", count)],
                    required: ["id", "mediaType", "size"])
            ),
            (
                "Message",
                message
            ),
            (
                "Conversation",
                object(
                    [
                        ("messages", ["type": "array", "items": ["type": "object"]]),
                        ("decisions", ["type": "array", "items": ["type": "object"]]),
                        (
                            "usage",
                            object(
                                [
                                    ("inputTokens", count), ("outputTokens", count), ("cachedInputTokens", count),
                                    ("cacheWriteTokens", count), ("reasoningTokens", count),
                                    ("isEstimated", ["type": "boolean"]),
                                    ("cost", ["type": ["number", "null"]]),
                                ], required: [])
                        ),
                    ], required: ["messages", "usage"])
            ),
            ("Reset", object([("to", text)], required: ["to"], isClosed: true)),
            (
                "Fork",
                object(
                    [("from", text), ("input", [:]), ("id", ["anyOf": [id, ["type": "null"]]])], required: ["from"],
                    isClosed: true)
            ),
            (
                "SignalWithStart",
                object(
                    [("workflow", someText), ("input", [:]), ("signal", someText), ("value", [:])],
                    required: ["workflow", "input", "signal"], isClosed: true)
            ),
            (
                "ApprovalRequest",
                object(
                    [
                        ("id", text), ("workflowId", text), ("step", text), ("title", text), ("details", text),
                        ("approvers", text), ("since", time), ("deadline", time), ("pastDecisions", pastDecisions),
                        ("kind", ["enum": ["approval", "unknownOutcome"]]), ("error", textOrNull),
                        ("requester", textOrNull), ("tool", textOrNull),
                    ], required: ["id", "workflowId", "title", "approvers"])
            ),
            (
                "PastDecision",
                object(
                    [
                        ("id", text), ("step", text), ("title", text), ("details", text),
                        ("decision", ["enum": ["approve", "reject"]]), ("decidedBy", textOrNull), ("note", textOrNull),
                        ("edited", textOrNull), ("timedOut", ["type": "boolean"]), ("decidedAt", time),
                    ], required: ["id", "step", "decision"])
            ),
            (
                "Decision",
                object(
                    [
                        ("decision", ["enum": ["approve", "reject"]]), ("note", textOrNull), ("edited", textOrNull),
                        ("resolution", ["enum": ["happened", "retry", "failed"]]), ("by", textOrNull),
                    ], required: [], isClosed: true)
            ),
            (
                "Decided",
                object(
                    [("id", text), ("decision", text), ("resolution", textOrNull), ("decidedBy", textOrNull)],
                    required: ["id", "decision"])
            ),
            (
                "Problem",
                object(
                    [
                        ("type", text), ("title", text), ("status", ["type": "integer"]), ("code", text),
                        ("detail", text), ("instance", text), ("nextStep", text),
                    ], required: ["type", "title", "status", "code", "detail"])
            ),
        ]
    }
}
