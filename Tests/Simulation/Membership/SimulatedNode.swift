package import OrchestraCore
package import OrchestraMembership

/// A simulated node, with its protocol state, local clock and traffic counters.
package final class SimulatedNode {
    package enum State: Sendable {
        case running
        /// The process is paused, as by `SIGSTOP`. Its host still accepts connections and buffers incoming data.
        case stalled
        /// The process has exited, and its host refuses connections.
        case exited
        /// The host is down and does not respond.
        case vanished
    }

    package let id: NodeID
    package let address: NodeAddress
    package var membership: Membership
    package var random: SeededGenerator
    package var state: State = .exited
    /// The number of times that this node has started. Events scheduled for an earlier launch are discarded.
    package var launch = 0
    /// The reading of the node's clock at the start of the simulation, in microseconds.
    package var clockOffset: Int64 = 0
    /// The rate at which the node's clock runs fast, in microseconds per second.
    package var clockDrift: Int64 = 0
    var wakeToken: UInt64 = 0
    /// The events that arrived while the process was paused, in order.
    var inbox: [MembershipEvent] = []

    package var sentBytes = 0
    package var receivedBytes = 0
    package var sentMessages = 0
    package var peakBytesPerSecond = 0
    var second: Int64 = 0
    package internal(set) var bytesThisSecond = 0

    init(id: NodeID, address: NodeAddress, membership: Membership, random: SeededGenerator) {
        self.id = id
        self.address = address
        self.membership = membership
        self.random = random
    }

    package var role: MemberRole { membership.description.role }

    package var isUp: Bool { state == .running || state == .stalled }

    func step(_ event: MembershipEvent, now: Moment, directives: inout [MembershipDirective]) {
        membership.step(event, now: now, random: &random, directives: &directives)
    }

    func local(_ time: Int64) -> Moment {
        Moment(microseconds: clockOffset + time + time * clockDrift / 1_000_000)
    }

    /// Returns the earliest simulation time at which this node's clock reaches `moment`.
    func global(_ moment: Moment) -> Int64 {
        let elapsed = moment.microseconds - clockOffset
        guard clockDrift != 0 else { return elapsed }
        var time = Int64(Double(elapsed) / (1 + Double(clockDrift) / 1_000_000)) - 2 * (abs(clockDrift) + 1)
        while local(time) < moment { time += max(1, (moment - local(time)).microseconds) }
        return time
    }

    /// Adds a message to the traffic counters. `time` is the simulation time in microseconds.
    func count(_ bytes: Int, sent: Bool, at time: Int64) {
        if sent {
            sentBytes += bytes
            sentMessages += 1
        } else {
            receivedBytes += bytes
        }
        if time / 1_000_000 != second {
            second = time / 1_000_000
            bytesThisSecond = 0
        }
        if sent { bytesThisSecond += bytes }
        peakBytesPerSecond = max(peakBytesPerSecond, bytesThisSecond)
    }

    package func resetCounters() {
        sentBytes = 0
        receivedBytes = 0
        sentMessages = 0
        peakBytesPerSecond = 0
        bytesThisSecond = 0
    }
}
