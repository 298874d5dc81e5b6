package import OrchestraCore

/// A set of grain ids with about 1% false positives, in 12 bits for each id.
///
/// It is a scalable Bloom filter (Almeida, Baquero, Preguiça and Hutchison, 2007), which adds a larger layer when the
/// last one is full. A partition uses it to create a grain without first searching its local store.
package struct GrainFilter: Sendable {
    private static let bitsPerID = 12
    private static let probes = 6

    private var layers: [[UInt64]] = []
    /// The number of ids that still fit into the last layer, and the number that the next layer holds.
    private var room = 0
    private var nextCapacity = 0

    /// Creates an empty filter for about `capacity` ids.
    package init(capacity: Int = 0) { nextCapacity = max(capacity, 1 << 14) }

    package func mayContain(_ grain: GrainID) -> Bool {
        guard !layers.isEmpty else { return false }
        let hash = GrainFilter.hash(of: grain)
        return layers.contains { layer in
            (0..<GrainFilter.probes).allSatisfy { probe in
                let bit = GrainFilter.bit(hash, probe, words: layer.count)
                return layer[bit / 64] & 1 << UInt64(bit % 64) != 0
            }
        }
    }

    package mutating func insert(_ grain: GrainID) {
        guard !mayContain(grain) else { return }
        if room == 0 {
            layers.append([UInt64](repeating: 0, count: nextCapacity * GrainFilter.bitsPerID / 64 + 1))
            room = nextCapacity
            nextCapacity = nextCapacity * 2
        }
        room -= 1
        let hash = GrainFilter.hash(of: grain)
        let last = layers.count - 1
        for probe in 0..<GrainFilter.probes {
            let bit = GrainFilter.bit(hash, probe, words: layers[last].count)
            layers[last][bit / 64] |= 1 << UInt64(bit % 64)
        }
    }

    /// Returns a hash that is the same in every process, so that simulations can be replayed.
    private static func hash(of grain: GrainID) -> UInt64 {
        UInt64(UInt32(bitPattern: murmur2(grain.key.utf8) ^ murmur2(grain.type.name.utf8))) &* 0x9e37_79b9_7f4a_7c15
    }

    private static func bit(_ hash: UInt64, _ probe: Int, words: Int) -> Int {
        Int(((hash >> 32) + UInt64(probe) * (hash & 0xffff_ffff | 1)) % UInt64(words * 64))
    }
}
