import OrchestraCore
import OrchestraMembership

/// The latency, packet loss, cut links and partitions of the simulated network.
///
/// Connections model TCP, so loss appears as latency. A lost segment is retransmitted after 200 ms, and the timeout
/// doubles after each further loss. Later messages on the connection wait behind it. A connection breaks if it delivers
/// nothing for ``userTimeout``.
package struct NetworkConditions {
    /// The range of one-way latencies, in microseconds.
    package var latency: ClosedRange<Int64> = 200...800
    /// The initial retransmission timeout, in microseconds.
    package var retransmission: Int64 = 200_000
    /// The initial retransmission timeout while a connection is being opened, in microseconds.
    package var connectRetransmission: Int64 = 1_000_000
    /// The time without a successful delivery after which a connection breaks, in microseconds.
    package var userTimeout: Int64 = 5_000_000

    /// For each node, the probability that an outbound segment is lost.
    package var lossOut: [Double]
    /// For each node, the probability that an inbound segment is lost.
    package var lossIn: [Double]
    /// For each node, the latency added to inbound and outbound segments, in microseconds.
    package var extraDelay: [Int64]
    /// Each node's side of a network partition. Nodes in different groups cannot reach each other.
    package var group: [Int]
    /// The directed links that drop all traffic, each encoded as from · 2³² + to.
    package var cuts: Set<UInt64> = []

    package init(nodeCount: Int) {
        lossOut = Array(repeating: 0, count: nodeCount)
        lossIn = lossOut
        extraDelay = Array(repeating: 0, count: nodeCount)
        group = Array(repeating: 0, count: nodeCount)
    }

    package static func pair(_ from: Int, _ to: Int) -> UInt64 { UInt64(from) << 32 | UInt64(to) }

    package func loss(from: Int, to: Int) -> Double {
        if group[from] != group[to] { return 1 }
        if !cuts.isEmpty, cuts.contains(Self.pair(from, to)) { return 1 }
        return 1 - (1 - lossOut[from]) * (1 - lossIn[to])
    }

    package func canExchange(_ first: Int, _ second: Int) -> Bool {
        loss(from: first, to: second) < 0.5 && loss(from: second, to: first) < 0.5
    }

    /// Returns a segment's delivery time in microseconds, or `nil` if the connection breaks before it arrives.
    func delay(from: Int, to: Int, isFirst: Bool = false, random: inout SeededGenerator) -> Int64? {
        let span = Int(latency.upperBound - latency.lowerBound) + 1
        var total = latency.lowerBound + Int64(random.below(span)) + extraDelay[from] + extraDelay[to]
        let loss = loss(from: from, to: to)
        guard loss > 0 else { return total }
        guard loss < 1 else { return nil }
        var timeout = isFirst ? connectRetransmission : retransmission
        while random.fraction() < loss {
            total += timeout
            timeout *= 2
            if total > userTimeout { return nil }
        }
        return total
    }

    package mutating func heal() {
        for index in group.indices {
            lossOut[index] = 0
            lossIn[index] = 0
            extraDelay[index] = 0
            group[index] = 0
        }
        cuts = []
    }
}
