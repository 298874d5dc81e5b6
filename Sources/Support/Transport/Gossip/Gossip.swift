package import NIOCore
import Synchronization

/// The gossip transport that the membership protocol uses to send messages and to receive messages and connection
/// events.
///
/// Delivery is at most once. Messages between two nodes stay in order if they have the same priority and use the same
/// connection.
///
/// A message to a peer without a connection waits for the dial, and is dropped if the dial fails. This is safe because
/// gossip quickly becomes stale and the protocol resends it.
package final class Gossip: Sendable {
    /// The recipient of a message. At least one of the properties must be set.
    package struct Target: Sendable, Hashable {
        /// The recipient's node ID. An existing connection to this node is reused, and a dial accepts only this node.
        package var nodeID: String?
        /// The address to dial if there is no connection. If this is `nil`, as for clients that do not listen, the
        /// message is dropped instead.
        package var address: HostAndPort?

        package init(nodeID: String?, address: HostAndPort?) {
            self.nodeID = nodeID
            self.address = address
        }
    }

    /// The messages and events from peers. The sequence supports one consumer.
    package let inputs: PeerInputs

    private struct Outbox {
        var messages: [GossipHub.Outgoing] = []
        var bytes = 0
        var isScheduled = false
        var isClosed = false
    }

    private let hub: GossipHub
    private let outbox = Mutex(Outbox())

    init(table: ConnectionTable) {
        let resumption = Resumption()
        inputs = PeerInputs(
            maximumCount: table.limits.maximumGossipInputs, maximumBytes: table.limits.maximumGossipInputBytes,
            resume: { resumption.run() })
        let hub = GossipHub(table: table, inputs: inputs)
        self.hub = hub
        resumption.set { [weak hub] in hub?.scheduleResumption() }
    }

    var user: any ConnectionUser { hub }

    /// The number of messages that were dropped because there was no connection or a queue was full.
    package var dropped: Int { hub.dropped.load(ordering: .relaxed) }

    /// Queues a message and returns immediately.
    ///
    /// - Parameters:
    ///   - message: The message. Its size limit is ``TransportLimits/maximumFrameLength`` minus the frame header.
    ///   - priority: The priority. Urgent messages overtake queued bulk messages.
    /// - Returns: `false` if the message was dropped because it is too large, the queue is full or the network has shut
    ///   down.
    @discardableResult
    package func send(_ message: ByteBuffer, to target: Target, priority: FramePriority = .urgent) -> Bool {
        let length = message.readableBytes
        let limits = hub.table.limits
        var mustWake = false
        let isAccepted = outbox.withLock { outbox in
            guard !outbox.isClosed, length <= limits.maximumFrameLength - Frame.lengthOverhead,
                outbox.bytes + length <= limits.maximumGossipInputBytes || outbox.messages.isEmpty
            else { return false }
            outbox.messages.append(GossipHub.Outgoing(message: message, target: target, priority: priority))
            outbox.bytes += length
            mustWake = !outbox.isScheduled
            outbox.isScheduled = true
            return true
        }
        if mustWake { hub.table.eventLoop.execute { self.processOutbox() } }
        if !isAccepted { hub.dropped.add(1, ordering: .relaxed) }
        return isAccepted
    }

    /// Closes the gossip connection to a node, if there is one. The next message to that node dials again.
    package func disconnect(_ nodeID: String) {
        hub.table.eventLoop.execute {
            self.hub.table.connection(to: nodeID, .gossip)?.close("the node is no longer a member")
        }
    }

    /// Finishes ``inputs`` and drops all messages that are sent from now on.
    func close() {
        outbox.withLock { $0.isClosed = true }
        inputs.finish()
    }

    private func processOutbox() {
        let messages = outbox.withLock { outbox in
            defer {
                outbox.messages = []
                outbox.bytes = 0
                outbox.isScheduled = false
            }
            return outbox.messages
        }
        hub.send(messages)
    }
}

/// A late-bound callback that breaks the initialization cycle between the inputs, which wake the hub, and the hub,
/// which fills the inputs.
private final class Resumption: Sendable {
    private let body = Mutex<(@Sendable () -> Void)?>(nil)

    func set(_ body: @escaping @Sendable () -> Void) { self.body.withLock { $0 = body } }

    func run() { body.withLock { $0 }?() }
}
