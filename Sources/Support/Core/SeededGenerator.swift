/// A deterministic SplitMix64 random number generator. The same seed always produces the same sequence.
///
/// The membership protocol requires this concrete type, so that it cannot accidentally use the system generator.
package struct SeededGenerator: RandomNumberGenerator, Sendable {
    private var state: UInt64

    package init(seed: UInt64) { state = seed }

    package mutating func next() -> UInt64 {
        state &+= 0x9e37_79b9_7f4a_7c15
        return mixed(state)
    }

    /// Returns a random integer in `0..<bound`, or 0 if `bound` is not positive.
    package mutating func below(_ bound: Int) -> Int {
        bound > 1 ? Int(next() % UInt64(bound)) : 0
    }

    /// Returns `true` with a probability of `percent` percent.
    package mutating func chance(_ percent: Int) -> Bool { below(100) < percent }

    /// Returns a random number in `0..<1`.
    package mutating func fraction() -> Double { Double(next() >> 11) / Double(1 << 53) }

    package mutating func shuffle<Element>(_ elements: inout [Element]) {
        guard elements.count > 1 else { return }
        for index in stride(from: elements.count - 1, to: 0, by: -1) {
            elements.swapAt(index, below(index + 1))
        }
    }
}

/// Applies the SplitMix64 finaliser, a bijection in which each input bit flips each output bit with a probability near
/// 50%.
///
/// Source: Steele, Lea and Flood, "Fast splittable pseudorandom number generators", 2014.
@inlinable
package func mixed(_ value: UInt64) -> UInt64 {
    var bits = value
    bits = (bits ^ (bits >> 30)) &* 0xbf58_476d_1ce4_e5b9
    bits = (bits ^ (bits >> 27)) &* 0x94d0_49bb_1331_11eb
    return bits ^ (bits >> 31)
}
