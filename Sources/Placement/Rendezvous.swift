import OrchestraCore

/// Weighted rendezvous hashing.
///
/// Each silo draws an exponentially distributed cost for each partition, with its weight as the rate, and the lowest
/// cost wins. A silo therefore wins a partition with probability weight ÷ total weight.
///
/// The cost −ln(u)/w is the reciprocal of the score −w/ln(u) of Schindelhauer and Schomaker ("Weighted distributed
/// hash tables", SPAA 2005) and of the Internet draft draft-ietf-bess-weighted-hrw, so both produce the same order.
///
/// All machines must compute the same order. The hash uses integer arithmetic. The cost uses only +, −, × and ÷, whose
/// rounding IEEE 754 defines exactly and which Swift does not reorder or fuse. It does not use a library logarithm.
enum Rendezvous {
    /// The increment of SplitMix64: 2^64 divided by the golden ratio, made odd.
    static let increment: UInt64 = 0x9e37_79b9_7f4a_7c15

    /// Returns the seed of a silo's random stream, computed by mixing the ID's bytes as little-endian 64-bit words.
    static func seed(of id: String) -> UInt64 {
        var hash = UInt64(id.utf8.count) &* increment
        var word: UInt64 = 0
        var filled: UInt64 = 0
        for byte in id.utf8 {
            word |= UInt64(byte) << (8 * filled)
            filled += 1
            guard filled == 8 else { continue }
            hash = mixed(hash ^ word)
            word = 0
            filled = 0
        }
        return mixed(hash ^ word)
    }

    /// Returns a silo's hash for a partition, which is element `partition` of the SplitMix64 stream with the silo's
    /// seed.
    static func draw(seed: UInt64, partition: Int) -> UInt64 {
        mixed(seed &+ (UInt64(truncatingIfNeeded: partition) &+ 1) &* increment)
    }

    /// Maps the upper 52 bits to the exact midpoint of one of 2^52 equal intervals in (0, 1).
    static func unit(_ bits: UInt64) -> Double {
        (Double(bits >> 12) + 0.5) * 0x1p-52
    }

    /// Returns a per-silo value in (0, 1) that is independent of the silo's partition hashes.
    static func ownDraw(seed: UInt64) -> Double { unit(mixed(~seed)) }

    /// Returns −ln(u) for `u` in (0, 1), with a relative error below 1e-14.
    ///
    /// The method writes u = 2^e · m with m in (0.75, 1.5], and evaluates ln m = 2 (s + s³/3 + s⁵/5 + …) with s = (m −
    /// 1) / (m + 1).
    static func negativeLogarithm(_ u: Double) -> Double {
        var exponent = Double(u.exponent)
        var mantissa = u.significand
        if mantissa > 1.5 {
            mantissa *= 0.5
            exponent += 1
        }
        let ratio = (mantissa - 1) / (mantissa + 1)
        let square = ratio * ratio
        var series = 1.0 / 23
        series = series * square + 1.0 / 21
        series = series * square + 1.0 / 19
        series = series * square + 1.0 / 17
        series = series * square + 1.0 / 15
        series = series * square + 1.0 / 13
        series = series * square + 1.0 / 11
        series = series * square + 1.0 / 9
        series = series * square + 1.0 / 7
        series = series * square + 1.0 / 5
        series = series * square + 1.0 / 3
        series = series * square + 1
        return -(exponent * 0.693_147_180_559_945_3 + 2 * ratio * series)
    }
}
