import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The signals that have arrived before a step waited for them, in the order of their arrival.
struct SignalInbox: Sendable {
    private static let maximumCount = 1_000

    /// The positions of the signals in the journal.
    private(set) var unread: [UnreadSignal]

    init(_ unread: [UnreadSignal] = []) { self.unread = unread }

    func contains(signalNamed name: String) -> Bool { unread.contains { $0.name == name } }

    /// Returns a signal as it is journaled, with the identity of its sender.
    ///
    /// - Throws: ``OrchestraError`` with `tooLarge` if the signal does not fit into the journal.
    static func prepared(_ original: DeliverSignal, _ turn: Turn) throws(OrchestraError) -> DeliverSignal {
        var signal = original
        signal.caller = turn.identity.inherited.recorded
        signal.ifBusy = nil
        signal.runID = nil
        // The receiving step later journals the signal together with the step's name. The size is checked now, with a
        // reserve, because the sender would not learn of a later failure.
        let limit = turn.environment.limits.maximumRecordSize - WorkflowInstance.reservedSize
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
    mutating func store(_ signal: DeliverSignal, _ turn: inout Turn) throws {
        let size = try MessageCoding.encode(signal).count
        guard unread.count < SignalInbox.maximumCount else {
            throw OrchestraError(
                .overloaded, "The workflow \"\(turn.key)\" has 1,000 unread signals, which is the limit.",
                nextStep: "Send the signal again after the workflow has read some.")
        }
        let unreadSize = unread.reduce(0) { $0 + Int($1.size) }
        let room = turn.environment.limits.maximumUnreadSignalBytes
        guard unreadSize == 0 || unreadSize + size <= room else {
            throw OrchestraError(
                .quotaExceeded,
                "The workflow \"\(turn.key)\" has \(unreadSize) bytes of unread signals, and its limit is \(room) bytes.",
                nextStep:
                    "Send the signal again after the workflow has read some, or send a reference instead of the data.")
        }
        let entry = try turn.record(.signalReceived(signal))
        unread.append(UnreadSignal(name: signal.signal, entry: Int32(entry), size: Int32(size)))
    }

    /// Returns the pending steps whose signals arrived while the function was behind. These steps must not time out.
    func signalledSteps(among pendingSteps: PendingSteps, turn: Turn, limit: Int = .max) throws -> [(
        step: PendingStep, signal: UnreadSignal
    )] {
        guard !unread.isEmpty else { return [] }
        var matches: [(PendingStep, UnreadSignal)] = []
        var signals = unread
        for step in pendingSteps where step.kind == .signal {
            guard !signals.isEmpty, matches.count < limit else { break }
            let name = try turn.request(of: step)?.target
            guard let index = signals.firstIndex(where: { $0.name == name }) else { continue }
            matches.append((step, signals.remove(at: index)))
        }
        return matches
    }

    /// Removes the next signal that a step waits for, and returns it with that step's request.
    ///
    /// Signals are delivered one at a time, because the function may stop waiting for the others after it receives one.
    mutating func takeNext(for pendingSteps: PendingSteps, turn: Turn) throws -> (DeliverSignal, StepRequest)? {
        guard let match = try signalledSteps(among: pendingSteps, turn: turn, limit: 1).first else { return nil }
        unread.removeAll { $0.entry == match.signal.entry }
        guard let request = try turn.request(of: match.step) else { return nil }
        return (try SignalInbox.read(match.signal, turn), request)
    }

    /// Reads all signals from the journal.
    func readAll(_ turn: Turn) throws -> [DeliverSignal] { try unread.map { try SignalInbox.read($0, turn) } }

    /// Returns the sender of each signal.
    func senders(_ turn: Turn) throws -> [Caller] { try readAll(turn).map { try Caller(encoded: $0.caller) } }

    /// Removes the signals that were sent with one of the given API keys.
    mutating func removeSignals(sentWith keyIDs: Set<String>, _ turn: Turn) throws {
        guard !keyIDs.isEmpty else { return }
        unread = try unread.filter { signal in
            guard let keyID = try Caller(encoded: SignalInbox.read(signal, turn).caller).keyID else { return true }
            return !keyIDs.contains(keyID)
        }
    }

    /// Writes the signals to a journal that has been emptied.
    ///
    /// - Parameter signals: The result of ``readAll(_:)``.
    mutating func rewrite(_ signals: [DeliverSignal], _ turn: inout Turn) throws {
        for (index, signal) in signals.enumerated() {
            unread[index].entry = Int32(try turn.record(.signalReceived(signal)))
        }
    }

    /// Puts back the signals that were received by steps that a reset repeats.
    ///
    /// - Parameters:
    ///   - entries: The journal of the execution that is reset.
    ///   - first: The index of the first of those entries.
    ///   - kept: The names of the steps that keep their results.
    mutating func restoreSignals(in entries: [JournalEntry], startingAt first: Int32, except kept: Set<String>) {
        var names: [String: String] = [:]
        for step in entries.lazy.compactMap(\.step) where step.kind == .signal && !kept.contains(step.name) {
            names[step.name] = step.target
        }
        let received = entries.enumerated().compactMap { index, entry -> UnreadSignal? in
            guard let completion = entry.completion, completion.failure == nil, let name = names[completion.step] else {
                return nil
            }
            return UnreadSignal(name: name, entry: first + Int32(index), size: Int32(clamping: completion.size))
        }
        unread = received + unread
    }

    /// Reads an unread signal from the journal. After a reset, it is the result of the step that received it before.
    private static func read(_ unread: UnreadSignal, _ turn: Turn) throws -> DeliverSignal {
        let entry = try turn.journalEntry(unread.entry)
        if case .signalReceived(let signal) = entry { return signal }
        var signal = DeliverSignal(unread.name, text: entry?.completion?.value ?? .empty)
        signal.caller = entry?.completion?.caller ?? entry?.completion?.sender
        return signal
    }
}
