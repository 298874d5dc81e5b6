package import OrchestraCore

extension API {
    /// The events of `GET /v1/workflows/{id}/events`.
    package static let workflowEvents: [any APIEvent.Type] = [
        StepEvent.self, Workflow.self, SignalEvent.self, InterruptedEvent.self, CancellingEvent.self,
    ]

    /// A step has been requested or has ended. The event has the fields of ``Step`` that have changed.
    struct StepEvent: APIEvent {
        static let eventName = "step"

        var name: String
        var kind: String?
        var target: String?
        var status: Step.Status
        var queuedAt: Timestamp?
        var approval: String?
        var finishedAt: Timestamp?
        var worker: String?
        var attempts: Int?
        var startedAt: Timestamp?
        var error: String?
        var output: JSONValue?
        var outputBytes: Int?
    }

    /// The workflow has received a signal.
    struct SignalEvent: APIEvent {
        static let eventName = "signal"

        var name: String
    }

    /// The workflow's pending steps have been interrupted.
    struct InterruptedEvent: APIEvent {
        static let eventName = "interrupted"

        var at: Timestamp
    }

    /// The workflow has been cancelled, and it is cleaning up.
    struct CancellingEvent: APIEvent {
        static let eventName = "cancelling"

        var at: Timestamp
    }
}
