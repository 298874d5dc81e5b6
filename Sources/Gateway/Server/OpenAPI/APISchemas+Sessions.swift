import OrchestraCore

extension APISchemas {
    /// The schemas of the endpoints for sessions, subscriptions and notifications.
    static var sessions: [(String, JSONValue)] {
        let boolean: JSONValue = ["type": "boolean"]
        let integer: JSONValue = ["type": "integer", "minimum": 0, "maximum": .integer(1 << 50)]
        func list(_ items: JSONValue) -> JSONValue { ["type": "array", "items": items] }
        func record(_ properties: [(String, JSONValue)], optional: [(String, JSONValue)] = []) -> JSONValue {
            object(properties + optional, required: properties.map(\.0))
        }
        func page(_ name: String, of item: JSONValue) -> JSONValue {
            record([(name, list(item)), ("cursor", count), ("hasMore", boolean), ("missed", count)])
        }
        let subscriptions = list(.reference("Subscription"))
        let session = record(
            [
                ("tenant", textOrNull), ("subscriptions", subscriptions),
                ("inbox", record([("unread", count), ("lastSequence", count)])),
            ],
            optional: [
                ("user", textOrNull), ("group", text), ("groups", list(text)), ("identities", list(text)),
                ("conversations", list(record([("id", text), ("agent", text), ("startedAt", time)]))),
            ])
        let subscription = record(
            [
                ("id", text), ("topics", list(text)), ("url", textOrNull), ("createdAt", time), ("expiresAt", time),
                ("readsAllWorkflows", boolean), ("disabledReason", textOrNull),
            ], optional: [("secret", text)])
        let notification = record([
            ("id", text), ("type", text), ("timestamp", time), ("title", text), ("data", [:]), ("sequence", count),
            ("isRead", boolean),
        ])
        let delivery = record([
            ("id", text), ("sequence", count), ("notificationId", text), ("type", text),
            ("status", ["enum": ["pending", "delivered", "failed", "unknown"]]), ("attempts", count),
            ("lastAttemptAt", time), ("nextAttemptAt", time), ("lastError", textOrNull),
        ])
        let topic: JSONValue = ["type": "string", "pattern": #"^(\*|[A-Za-z0-9._-]{1,100}(\.\*)?)$"#]
        let topics: JSONValue = ["type": "array", "items": topic, "minItems": 1, "maxItems": 20]
        let sequences: JSONValue = ["type": "array", "items": integer, "maxItems": 1_000]
        let overlap: JSONValue = ["type": "integer", "minimum": 0, "maximum": 604_800, "default": 86_400]
        return [
            ("Session", session), ("Subscription", subscription),
            ("Subscriptions", record([("subscriptions", subscriptions)])),
            ("Subscribe", object([("topics", topics), ("url", textOrNull)], required: ["topics"], isClosed: true)),
            ("RotateSecret", object([("overlapSeconds", overlap)], required: [], isClosed: true)),
            ("Notification", notification), ("Inbox", page("notifications", of: .reference("Notification"))),
            ("MarkRead", object([("sequences", sequences), ("through", integer)], required: [], isClosed: true)),
            ("Unread", record([("unread", count)])), ("Deliveries", page("deliveries", of: delivery)),
            ("Revoked", record([("subscriptions", count), ("identities", count)])),
            ("Replayed", record([("id", text)])), ("LinkCode", record([("code", text), ("expiresAt", time)])),
        ]
    }
}
