package import OrchestraCore

/// Applies random corruptions to valid data.
package enum Mutation {
    package static func apply(to valid: Bytes, _ random: inout SeededGenerator) -> Bytes {
        var bytes = valid
        for _ in 0..<Int.random(in: 1...3, using: &random) {
            let offset = Int.random(in: 0...bytes.count, using: &random)
            switch Int.random(in: 0..<7, using: &random) {
            case 0: bytes.removeSubrange(offset...)
            case 1: bytes.insert(UInt8.random(in: .min ... .max, using: &random), at: offset)
            case 2 where offset < bytes.count: bytes.remove(at: offset)
            case 3 where offset < bytes.count: bytes[offset] ^= 1 << UInt8.random(in: 0..<8, using: &random)
            case 4 where offset < bytes.count:
                bytes[offset] = [0x00, 0x01, 0x7f, 0x80, 0xff].randomElement(using: &random)!
            case 5:
                // Insert the largest or the most negative length or count.
                let first: UInt8 = Bool.random(using: &random) ? 0xfe : 0xff
                bytes.insert(contentsOf: [first] + Bytes(repeating: 0xff, count: 8) + [0x01], at: offset)
            default: bytes.append(contentsOf: valid.prefix(offset))
            }
        }
        return bytes
    }
}
