import OrchestraCore
import OrchestraMembership

extension SeededGenerator {
    mutating func byte() -> UInt8 { UInt8(truncatingIfNeeded: next()) }

    mutating func bytes(upTo bound: Int) -> [UInt8] {
        var bytes: [UInt8] = []
        let count = below(bound)
        bytes.reserveCapacity(count)
        for _ in 0..<count { bytes.append(byte()) }
        return bytes
    }

    /// Applies one random mutation that changes, inserts, removes or repeats bytes.
    mutating func mutate(_ bytes: inout [UInt8]) {
        guard !bytes.isEmpty else { return bytes.append(byte()) }
        let position = below(bytes.count)
        switch below(8) {
        case 0: bytes[position] ^= 1 << UInt8(below(8))
        case 1: bytes[position] = byte()
        case 2: bytes.removeSubrange(position...)
        case 3: bytes.insert(byte(), at: position)
        case 4: bytes.remove(at: position)
        case 5: bytes.append(contentsOf: bytes[position...])
        // Write extreme values, in case these bytes are a length or a count.
        case 6: for offset in position..<min(position + 4, bytes.count) { bytes[offset] = 0xff }
        default: bytes[position] = [0, 1, 0x7f, 0x80, 0xfe][below(5)]
        }
    }
}
