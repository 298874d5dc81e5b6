import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Delivers signals to the steps that wait for them, in the order of their arrival.
extension WorkflowGrain {
    /// Whether the function has not processed all events yet. It may no longer be waiting for some of its pending
    /// steps.
    var isBehind: Bool { state.execution.suspension != nil || state.execution.checkAt != nil }

    /// Completes a step that waits for the signal, or stores the signal for a later step.
    ///
    /// If a conversation is busy, the signal's ``BusyPolicy`` can instead reject it or interrupt the pending steps.
    mutating func receive(_ signal: DeliverSignal, _ turn: inout Turn) async throws {
        try authorize(turn.identity, to: .change, turn.key)
        guard state.status == .running else {
            throw OrchestraError(.conflict, "The workflow \"\(turn.key)\" has ended with status \(state.status).")
        }
        let ifBusy = signal.ifBusy
        let signal = try prepared(signal, turn)
        // A conversation continues as new after each answer, and its first event is the next message.
        let isAnswering = state.execution.eventCount > 0
        let hasUnread = state.execution.unreadSignals.contains { $0.name == signal.signal }
        if ifBusy == .reject, isAnswering || hasUnread {
            throw OrchestraError(
                .conflict, "The conversation \"\(turn.key)\" is still answering an earlier message.",
                nextStep: "Send the message again after the answer, or set ifBusy to queue or interrupt.")
        }
        if ifBusy == .interrupt, isAnswering, state.execution.cancelledAt == nil {
            try storeUnread(signal, &turn)
            try abandonSteps("A new message interrupted the conversation.", &turn)
            return try await advance([.interruption(at: turn.now.millisecondsSinceEpoch)], &turn)
        }
        // A function that is behind may no longer be waiting for the signal, so the signal is stored until the function
        // catches up.
        var isBehind = isBehind
        for step in pendingSteps where !isBehind && step.kind == .signal {
            guard let request = try stepRequest(of: step, turn), request.target == signal.signal else { continue }
            // Signals with the same name that arrived earlier come first.
            guard !hasUnread else {
                isBehind = true
                break
            }
            try recordInput(from: turn.identity)
            try await advance(
                [.completion(StepCompletion(signal, for: request, at: turn.now))], &turn, rejectsOversized: true)
            return
        }
        try storeUnread(signal, &turn)
        // The function may have caught up by now.
        if isBehind, turn.now >= state.startedAt { try await advance([], &turn) }
    }

    /// Returns a signal as it is journaled, with the identity of its sender.
    ///
    /// - Throws: ``OrchestraError`` with `tooLarge` if the signal does not fit into the journal.
    func prepared(_ original: DeliverSignal, _ turn: Turn) throws(OrchestraError) -> DeliverSignal {
        var signal = original
        signal.caller = turn.identity.inherited.recorded
        signal.ifBusy = nil
        // The receiving step later journals the signal together with the step's name. The size is checked now, with a
        // reserve, because the sender would not learn of a later failure.
        let limit = turn.environment.limits.maximumRecordSize - WorkflowGrain.reservedSize
        let size = try MessageCoding.encode(signal).count
        guard size <= limit else {
            throw OrchestraError(
                .tooLarge,
                "The signal \"\(signal.signal.truncated(toBytes: 100))\" has \(size) bytes, and the limit is \(limit).",
                nextStep: "Send a reference instead of the data.")
        }
        return signal
    }

    /// Stores a signal until a step waits for it.
    mutating func storeUnread(_ signal: DeliverSignal, _ turn: inout Turn) throws {
        let size = try MessageCoding.encode(signal).count
        guard state.execution.unreadSignals.count < 1_000 else {
            throw OrchestraError(
                .overloaded, "The workflow \"\(turn.key)\" has 1,000 unread signals, which is the limit.",
                nextStep: "Send the signal again after the workflow has read some.")
        }
        let unread = state.execution.unreadSignals.reduce(0) { $0 + Int($1.size) }
        let room = turn.environment.limits.maximumUnreadSignalBytes
        guard unread == 0 || unread + size <= room else {
            throw OrchestraError(
                .quotaExceeded,
                "The workflow \"\(turn.key)\" has \(unread) bytes of unread signals, and its limit is \(room) bytes.",
                nextStep:
                    "Send the signal again after the workflow has read some, or send a reference instead of the data.")
        }
        let entry = try turn.record(.signalReceived(signal))
        state.execution.unreadSignals.append(UnreadSignal(name: signal.signal, entry: Int32(entry), size: Int32(size)))
    }

    /// Returns the pending steps whose signals arrived while the function was behind. These steps must not time out.
    func signalledSteps(_ turn: Turn, limit: Int = .max) throws -> [(step: PendingStep, signal: UnreadSignal)] {
        guard !state.execution.unreadSignals.isEmpty else { return [] }
        var matches: [(PendingStep, UnreadSignal)] = []
        var signals = state.execution.unreadSignals
        for step in pendingSteps where step.kind == .signal {
            guard !signals.isEmpty, matches.count < limit else { break }
            let name = try stepRequest(of: step, turn)?.target
            guard let index = signals.firstIndex(where: { $0.name == name }) else { continue }
            matches.append((step, signals.remove(at: index)))
        }
        return matches
    }

    /// Removes the next unread signal that a step waits for, and returns that step's result.
    ///
    /// Signals are delivered one at a time, because the function may stop waiting for the others after it receives one.
    mutating func nextUnreadSignal(_ turn: Turn) throws -> StepCompletion? {
        guard let (step, unread) = try signalledSteps(turn, limit: 1).first else { return nil }
        state.execution.unreadSignals.removeAll { $0.entry == unread.entry }
        let signal = try signal(unread, turn)
        try recordInput(from: Caller(encoded: signal.caller))
        return try stepRequest(of: step, turn).map { StepCompletion(signal, for: $0, at: turn.now) }
    }

    /// Reads an unread signal from the journal. After a reset, it is the result of the step that received it before.
    func signal(_ unread: UnreadSignal, _ turn: Turn) throws -> DeliverSignal {
        let entry = try entry(unread.entry, turn)
        if case .signalReceived(let signal) = entry { return signal }
        var signal = DeliverSignal(unread.name, text: entry?.completion?.value ?? .empty)
        signal.caller = entry?.completion?.caller
        return signal
    }
}
