import OrchestraCore
import Testing

/// Search indexes, task leases and the random numbers of workflows depend on these values, so they must never change.
///
/// The unseeded test vectors come from the IETF draft "The FNV Non-Cryptographic Hash Algorithm".
@Suite struct FNV1aTests {
    @Test func matchesThePublished64BitVectors() {
        #expect(fnv1a64("".utf8) == 0xcbf2_9ce4_8422_2325)
        #expect(fnv1a64("a".utf8) == 0xaf63_dc4c_8601_ec8c)
        #expect(fnv1a64("foobar".utf8) == 0x8594_4171_f739_67e8)
    }

    @Test func matchesThePublished32BitVectors() {
        #expect(fnv1a32("".utf8) == 0x811c_9dc5)
        #expect(fnv1a32("a".utf8) == 0xe40c_292c)
        #expect(fnv1a32("foobar".utf8) == 0xbf9c_f968)
    }

    @Test func seedChangesTheOffsetBasis() {
        #expect(fnv1a64("foobar".utf8, seed: 7) == 0x632d87e6ced0d3)
        #expect(fnv1a32("foobar".utf8, seed: 7) == 0xa3091c13)
    }
}
