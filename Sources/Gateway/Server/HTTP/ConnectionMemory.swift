import DequeModule
import Logging
import OrchestraCore
import OrchestraTransport
import Synchronization

/// Limits the memory that the connections of a port hold and that no caller's limits count.
///
/// That memory consists of input that has not been parsed, requests whose senders are not known yet, pipelined
/// requests, bodies that no endpoint has read, and responses that have not been sent. Each connection records it in an
/// ``Account``. Everything counts by default, until an endpoint *transfers* it to the limits of a known caller.
///
/// A refusal would let anyone fill the budget and keep others out. Instead, a full budget *evicts* connections. It
/// begins with the address that holds the most, and with that address's connections that have made no progress for the
/// longest time. A connection makes *progress* when its account shrinks. Input that leaves the scheduler's queue
/// does not count as progress.
final class ConnectionMemory: Sendable {
    private struct Entry {
        var size: Int
        var address: String
        var lastProgress: ContinuousClock.Instant
        var eviction: OneShot<Bool>
    }

    private struct State {
        var entries: [ObjectIdentifier: Entry] = [:]
        var total = 0

        /// Removes entries in the order of eviction until the total is at most `target`, and returns them.
        mutating func removeEntries(downTo target: Int) -> [Entry] {
            // An entry's rank is what its address still holds when that entry is the address's next to be removed.
            var sizes: [String: Int] = [:]
            var ranked: [(id: ObjectIdentifier, entry: Entry, rank: Int)] = []
            for (id, entry) in entries.sorted(by: { $0.value.lastProgress > $1.value.lastProgress }) {
                let rank = sizes[entry.address, default: 0] + entry.size
                sizes[entry.address] = rank
                ranked.append((id, entry, rank))
            }
            ranked.sort { $0.rank > $1.rank }
            var removed: [Entry] = []
            for (id, entry, _) in ranked where total > target {
                entries[id] = nil
                total -= entry.size
                removed.append(entry)
            }
            return removed
        }
    }

    private let limit: Int
    private let logger: Logger
    private let warnings = LogLimiter()
    private let state = Mutex(State())

    /// Creates a budget.
    ///
    /// - Parameters:
    ///   - limit: The total size of all accounts beyond their allowances, in bytes.
    ///   - logger: The logger for evictions.
    init(limit: Int, logger: Logger) {
        self.limit = limit
        self.logger = logger
    }

    /// Sets the size of an account, and evicts connections if the total exceeds the limit.
    private func resize(_ account: Account, to size: Int, canBeProgress: Bool) {
        let evicted: [Entry] = state.withLock { state in
            let id = ObjectIdentifier(account)
            let earlier = state.entries.removeValue(forKey: id)
            state.total -= earlier?.size ?? 0
            // An evicted connection is about to free its memory, and must not cause further evictions until then.
            guard size > 0, !account.eviction.isResolved else { return [] }
            var entry = Entry(size: size, address: account.address, lastProgress: .now, eviction: account.eviction)
            if let earlier, size >= earlier.size || !canBeProgress { entry.lastProgress = earlier.lastProgress }
            state.entries[id] = entry
            state.total += size
            // Evict an eighth at once, so that sorting is rare.
            return state.total > limit ? state.removeEntries(downTo: limit / 8 * 7) : []
        }
        for entry in evicted { entry.eviction.resolve(true) }
        guard let first = evicted.first, let suppressed = warnings.admit("eviction", now: .now) else { return }
        logger.warning(
            "Closed connections that held too much unhandled input or unread output",
            metadata: ["from": "\(first.address)", "count": "\(evicted.count)", "suppressed": "\(suppressed)"])
    }
}

extension ConnectionMemory {
    /// The memory of one connection. It counts until the connection's task has ended, which can be long after the
    /// connection has closed.
    final class Account: Sendable {
        /// The account of the connection that the current task serves.
        @TaskLocal static var current: Account?

        /// The number of bytes that an open connection can hold without using the budget. An ordinary request fits, so
        /// its connection is never evicted.
        private static let allowance = 8 << 10
        /// The approximate memory of a closed connection and its task, which the limit on connections no longer covers.
        private static let closedConnectionSize = 32 << 10

        private enum Phase {
            case open
            /// The connection has closed, but its task is still handling a request.
            case closed
            case ended
        }

        private struct State {
            var phase = Phase.open
            var queued = 0
            var session = 0
            var unparsed = 0
            /// The size of each request that has not been answered. The first one is being handled.
            var requests = Deque<Int>()
            var requestTotal = 0
            var unsent = 0
            /// The size of the output that is being written and that a caller's limits cover.
            var transferredOutput = 0

            /// The number of bytes that count against the budget.
            var size: Int {
                let held = queued + session + unparsed + requestTotal + max(unsent - transferredOutput, 0)
                return switch phase {
                case .open: max(held - Account.allowance, 0)
                // A known caller's limits cover a request that has been transferred completely.
                case .closed: requestTotal == 0 ? 0 : held + Account.closedConnectionSize
                case .ended: 0
                }
            }

            /// Changes the size of a request, unless it has already been answered.
            mutating func resizeRequest(at index: Int, by change: Int) {
                guard requests.indices.contains(index) else { return }
                let change = max(change, -requests[index])
                requests[index] += change
                requestTotal += change
            }
        }

        /// The peer's address. See `SocketAddress.limitedAddress`.
        let address: String
        /// Resolves when the connection must close and its task must be cancelled.
        let eviction = OneShot<Bool>()
        private let budget: ConnectionMemory
        private let state = Mutex(State())

        init(in budget: ConnectionMemory, address: String) {
            self.budget = budget
            self.address = address
        }

        // MARK: Input

        /// Changes the size of the input that waits for the ``InputScheduler``, in bytes.
        func changeQueuedSize(by change: Int) { update(canBeProgress: false) { $0.queued += change } }

        /// Sets the memory that the TLS session uses beyond that of an ordinary one, in bytes.
        func setSessionSize(_ size: Int) { update { $0.session = size } }

        /// Sets the size of the HTTP decoder's buffer, in bytes.
        func setUnparsedSize(_ size: Int) { update { $0.unparsed = size } }

        /// Counts the head of a new request.
        func addRequest(size: Int) {
            update { state in
                state.requests.append(size)
                state.requestTotal += size
            }
        }

        /// Counts a part of the latest request's body. It does not count if that request has already been answered,
        /// because the server then discards it.
        func addBody(size: Int) { update { $0.resizeRequest(at: $0.requests.count - 1, by: size) } }

        /// Stops counting a part of the request that is being handled, because its caller's limits now cover it.
        func transferInput(size: Int) { update { $0.resizeRequest(at: 0, by: -size) } }

        /// Stops counting the head of the request that is being handled, up to the size of an ordinary one. A caller's
        /// limits count its requests, but not the sizes of their heads.
        func transferHead(size: Int) { transferInput(size: min(size, Account.allowance)) }

        /// Stops counting the request that has been handled.
        func endRequest() { update { $0.requestTotal -= $0.requests.popFirst() ?? 0 } }

        // MARK: Output

        /// Counts output that has been written to the connection.
        func addOutput(size: Int) { update { $0.unsent += size } }

        /// Stops counting output that has been sent.
        func removeOutput(size: Int) { update { $0.unsent -= size } }

        /// Sets the size of the output that does not count, because its caller's limits cover it.
        func setTransferredOutput(size: Int) { update { $0.transferredOutput = size } }

        // MARK: Lifecycle

        /// Records that the connection has closed.
        func close() { update { if $0.phase == .open { $0.phase = .closed } } }

        /// Records that the connection's task has ended, and returns everything to the budget.
        func end() { update { $0.phase = .ended } }

        private func update(canBeProgress: Bool = true, _ change: (inout State) -> Void) {
            state.withLock { state in
                let earlierSize = state.size
                change(&state)
                if state.size != earlierSize { budget.resize(self, to: state.size, canBeProgress: canBeProgress) }
            }
        }
    }
}
