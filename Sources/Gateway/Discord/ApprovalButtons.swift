import OrchestraCore
import OrchestraGateway
import OrchestraGrains
import OrchestraWorkflows

/// Posts approval requests with buttons, applies button presses, and replaces the buttons with the decision.
struct ApprovalButtons: Sendable {
    /// The group of a request that only its requester can confirm.
    private static let confirmationGroup = "requester"

    private static let clockSkewTolerance = Duration.minutes(1)

    /// An answer that a person can give. The raw value is the name that the HTTP API uses for it.
    enum Button: String {
        case approve, reject, happened, retry, failed

        var decision: Approval {
            switch self {
            case .approve: Approval(isApproved: true)
            case .reject: Approval(isApproved: false)
            case .happened: Approval(resolution: .happened)
            case .retry: Approval(resolution: .retry)
            case .failed: Approval(resolution: .failed)
            }
        }

        var label: String {
            switch self {
            case .approve: "Approve"
            case .reject: "Reject"
            case .happened: "It happened"
            case .retry: "Run it again"
            case .failed: "It failed"
            }
        }

        /// The words that replace the buttons after this answer.
        var report: String {
            switch self {
            case .approve: "Approved"
            case .reject: "Rejected"
            case .happened: "Marked as done"
            case .retry: "Sent again"
            case .failed: "Marked as failed"
            }
        }

        /// Discord's number for a green, a gray or a red button.
        var style: Int {
            switch self {
            case .approve, .happened: 3
            case .retry: 2
            case .reject, .failed: 4
            }
        }
    }

    private let bot: Bot

    init(_ bot: Bot) { self.bot = bot }

    static func key(ofApproval id: String, server: String?) -> String { digest(server ?? "", id) }

    /// Posts a conversation's request in its own channel, if it can be decided there and has no other channel.
    func offer(_ request: ApprovalRequest, in message: IncomingMessage) async throws {
        let place = bot.settings.place(ofServer: message.sender.server)
        let isForThread = place?.approvalsChannel == nil && place?.groups.contains(request.approvers) == true
        guard isForThread || request.approvers == ApprovalButtons.confirmationGroup else { return }
        var prompt = ApprovalPrompt.Request(
            id: request.id, workflow: request.workflowID, server: message.sender.server,
            title: String(request.title.unicodeScalars.prefix(1_000)),
            details: String(request.details.unicodeScalars.prefix(8_000)),
            isTruncated: request.title.unicodeScalars.count > 1_000 || request.details.unicodeScalars.count > 8_000,
            approvers: request.approvers, since: request.since, deadline: request.deadline)
        if case .unknownOutcome(let error) = request.kind { prompt.error = error }
        prompt.hasPastDecisions = !request.pastDecisions.isEmpty
        try await post(prompt, to: message.answerChannel)
    }

    /// Posts a request, unless it has already been posted for the same group.
    func post(_ request: ApprovalPrompt.Request, to channel: String) async throws {
        let key = ApprovalButtons.key(ofApproval: request.id, server: request.server)
        let earlier = try await bot.send(
            ApprovalPrompt.Prepare(request: request, channel: channel), to: ApprovalPrompt.self, key)
        guard !earlier.posts.contains(where: { $0.approvers == request.approvers }) else { return }
        let content = request.rendered.content
        var posted: JSONValue?
        if earlier.request?.approvers == request.approvers {
            // An earlier leader may have posted the message without recording it.
            posted = try await messages(withButtonsFor: key, in: channel).first {
                $0["content"]?.stringValue == content
            }
        }
        if posted == nil {
            let rows: JSONValue = [["type": 1, "components": .array(request.components(key: key))]]
            let nonce = digest(key, request.approvers, "\(request.since.millisecondsSinceEpoch)")
            posted = try await bot.api.post(content, to: channel, nonce: nonce, ["components": rows])
        }
        let post = ApprovalPrompt.Post(
            channel: channel, message: posted?["id"]?.stringValue ?? "", approvers: request.approvers)
        try await record(ApprovalPrompt.Record(post: post), key: key)
    }

    /// Records a posted message or a decision. Once there is a decision, it replaces the buttons of all messages.
    func record(_ record: ApprovalPrompt.Record, key: String) async throws {
        let prompt = try await bot.send(record, to: ApprovalPrompt.self, key)
        guard let outcome = prompt.outcome, let request = prompt.request else { return }
        let body = JSONValue.message("\(request.rendered.content)\n\(outcome)", ["components": []])
        for post in prompt.posts {
            try await bot.attempt("update an approval request") {
                try await bot.api.send("PATCH /channels/{}/messages/{}", post.channel, post.message, body: body)
            }
        }
        // Nothing else records such a message, because a decided request is not posted again.
        guard let channel = prompt.unconfirmedChannel else { return }
        try await bot.attempt("update an approval request") {
            for case let id? in try await messages(withButtonsFor: key, in: channel).map({ $0["id"]?.stringValue }) {
                try await bot.api.send("PATCH /channels/{}/messages/{}", channel, id, body: body)
            }
        }
    }

    private func messages(withButtonsFor key: String, in channel: String) async throws -> [JSONValue] {
        let latest = try await bot.api.send("GET /channels/{}/messages?limit=100", channel).arrayValue ?? []
        return latest.filter { $0["components"]?.jsonText.contains(key) == true }
    }

    /// Applies a button press, and returns the reply for the user.
    func press(_ customID: String, _ interaction: Interaction) async throws -> String {
        guard let parts = customID.wholeMatch(of: /([a-z]+):([0-9a-f]{24}):([0-9a-f]{24})/),
            case let key = String(parts.2),
            let request = try await bot.query(ApprovalPrompt.Read(), of: ApprovalPrompt.self, key).request,
            request.server == interaction.sender.server, parts.3 == request.fingerprint,
            let button = Button(rawValue: String(parts.1)), request.buttons.contains(button),
            try await isCurrent(request)
        else { throw OrchestraError(.notFound, "This approval request is unknown or has expired.") }
        let user = try await bot.user(for: interaction.sender)
        let isConfirmation = request.approvers == ApprovalButtons.confirmationGroup
        guard isConfirmation || !user.caller.groups.isEmpty else {
            throw OrchestraError(.forbidden, "You do not have a role that may decide this request.")
        }
        try await retryingOutages {
            try await user.decide(
                approval: request.id, button.decision, excludingRequester: true,
                idempotencyKey: "discord-\(interaction.id)")
        }
        // The server's feed reports all other decisions.
        if isConfirmation {
            try await record(
                .init(outcome: ApprovalButtons.outcome(of: button, by: user.caller.user)), key: key)
        }
        switch button {
        case .approve: return "You have approved the request."
        case .reject: return "You have rejected the request."
        case .happened, .retry, .failed: return "You have resolved the outcome."
        }
    }

    /// Returns `false` if a later workflow has reused the id, because its request would have other details.
    private func isCurrent(_ request: ApprovalPrompt.Request) async throws -> Bool {
        try await bot.query(GetStatus(), of: WorkflowGrain.self, request.workflow).acceptedAt <= request.since
            + ApprovalButtons.clockSkewTolerance
    }

    /// Returns the line that reports the data of an `approval.decided` notification.
    static func outcome(ofDecision data: JSONValue) -> String {
        let isTimedOut = data["timedOut"] == true
        // Such a request is not rejected at its timeout, because the action may have run.
        if isTimedOut, data["kind"] == "unknownOutcome" { return "**Still unknown** at the timeout" }
        let answer = data["resolution"]?.stringValue ?? data["decision"]?.stringValue ?? ""
        return outcome(
            of: Button(rawValue: answer) ?? .reject, by: data["decidedBy"]?.stringValue, isTimedOut: isTimedOut)
    }

    /// Returns the line that reports a decision.
    ///
    /// - Parameter user: The approver, or `nil` if it is unknown.
    static func outcome(of button: Button, by user: String?, isTimedOut: Bool = false) -> String {
        let name = user.map { $0.hasPrefix("discord:") ? "<@\($0.dropFirst(8).prefix(20))>" : $0.asCode }
        return "**\(button.report)**"
            + (isTimedOut ? " at the timeout" : name.map { " by \($0)" } ?? "")
    }
}

extension ApprovalPrompt.Request {
    /// The room that is left for the line with the decision.
    private static let outcomeLength = 250

    /// Identifies the text that a button approves, because a later workflow can reuse the request's id.
    fileprivate var fingerprint: String { digest(title, details) }

    /// The answers that the message offers. If it does not show the whole request, only a rejection remains.
    /// Every answer about an unknown outcome can let the action run again or be left undone, so none remains.
    var buttons: [ApprovalButtons.Button] {
        if error == nil { return rendered.isComplete ? [.approve, .reject] : [.reject] }
        return rendered.isComplete ? [.happened, .retry, .failed] : []
    }

    /// Returns the message's buttons. A later leader finds the message by the key in a button's id. A message that
    /// offers no answers therefore gets one disabled button.
    func components(key: String) -> [JSONValue] {
        guard !buttons.isEmpty else {
            return [["type": 2, "style": 2, "label": "Use the web UI", "custom_id": .string(key), "disabled": true]]
        }
        return buttons.map { button in
            [
                "type": 2, "style": .integer(button.style), "label": .string(button.label),
                "custom_id": .string("\(button.rawValue):\(key):\(fingerprint)"),
            ]
        }
    }

    /// The message's content, and whether it shows the whole request. Only a complete request can be approved.
    var rendered: (content: String, isComplete: Bool) {
        func content(_ title: String, _ details: String) -> String {
            let cause = error.map { "Error: \($0.inCodeBlock.shortened(to: 400))" } ?? ""
            let text = [title, details, cause].filter { !$0.isEmpty }.joined(separator: "\n\n")
            let warning =
                hasPastDecisions == true
                ? "\n**This work was reset or forked after a similar request was decided.** See Orchestra's web UI."
                : ""
            let heading =
                error == nil ? "**Approval requested** from" : "**Outcome unknown.** An answer is requested from"
            let time = "<t:\(deadline.millisecondsSinceEpoch / 1_000):f>"
            return "\(heading) \(approvers.asCode), until \(time)\(warning)\n```\n\(text)\n```"
        }
        let whole = content(title.inCodeBlock, details.inCodeBlock)
        if !isTruncated, whole.utf16.count <= maximumMessageLength - Self.outcomeLength { return (whole, true) }
        let start = content(title.inCodeBlock.shortened(to: 200), details.inCodeBlock.shortened(to: 450))
        let verb = error == nil ? "approve" : "answer"
        return ("\(start)\nThe request is too long for Discord. To \(verb) it, open Orchestra's web UI.", false)
    }
}

extension String {
    /// The text with all its characters visible. A zero-width space keeps each backtick from ending the code block.
    fileprivate var inCodeBlock: String {
        escapingInvisibleCharacters.unicodeScalars.map { $0 == "`" ? "`\u{200B}" : String($0) }.joined()
    }

    /// Returns the text, or its start and an ellipsis if it has more than `length` UTF-16 units.
    fileprivate func shortened(to length: Int) -> String {
        utf16.count <= length ? self : String(decoding: utf16.prefix(length), as: UTF16.self) + "…"
    }

    /// The start of the text as inline code, in which Discord applies no formatting.
    var asCode: String { "`\(String(unicodeScalars.filter { $0 != "`" && $0 != "\n" }.prefix(110)))`" }
}
