#if DEBUG
    import OrchestraCore

    /// The number of cases accepted as valid. A count of zero means that the fuzzer never got past the first check.
    struct FuzzTally {
        var requests = 0
        var batches = 0
    }

    extension SeededGenerator {
        /// Returns a byte that resembles part of a length, count or flag. It is usually small and occasionally extreme.
        mutating func lengthLikeByte() -> UInt8 {
            switch below(20) {
            case 0..<9: return 0
            case 9..<13: return 1
            case 13..<15: return 2
            case 15: return 3
            case 16: return UInt8(below(12))
            case 17: return 0xff
            case 18: return 0x7f
            default: return UInt8(truncatingIfNeeded: next())
            }
        }

        /// Applies a few random mutations that change, insert or remove bytes.
        mutating func mutate(_ bytes: inout [UInt8]) {
            for _ in 0...below(4) {
                guard !bytes.isEmpty else { return bytes.append(lengthLikeByte()) }
                let position = below(bytes.count)
                switch below(8) {
                case 0: bytes[position] = UInt8(truncatingIfNeeded: next())
                case 1: bytes[position] ^= 1 << UInt8(below(8))
                case 2: bytes[position] = lengthLikeByte()
                case 3: bytes.removeLast(1 + below(min(bytes.count, 9)))
                case 4: bytes.insert(lengthLikeByte(), at: position)
                case 5: bytes.remove(at: position)
                case 6:
                    for offset in position..<min(position + 4, bytes.count) {
                        bytes[offset] = offset == position ? 0x7f : 0xff
                    }
                default:
                    for offset in position..<min(position + 4, bytes.count) { bytes[offset] = 0xff }
                }
            }
        }
    }
#endif
