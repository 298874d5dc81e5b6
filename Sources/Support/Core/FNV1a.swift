/// Returns the 64-bit FNV-1a hash (Fowler, Noll and Vo) of a sequence of bytes.
///
/// Unlike `Hasher`, the result is the same in every process and every version, so it can be stored and sent to other
/// nodes. It is not cryptographic: anyone who chooses the input can produce collisions.
///
/// - Parameters:
///   - bytes: The bytes to hash.
///   - seed: A number that is combined with the offset basis by exclusive or. The default of 0 gives the standard hash.
@inlinable package func fnv1a64(_ bytes: some Sequence<UInt8>, seed: UInt64 = 0) -> UInt64 {
    let prime: UInt64 = 0x100_0000_01b3
    var hash: UInt64 = 0xcbf2_9ce4_8422_2325 ^ seed
    for byte in bytes { hash = (hash ^ UInt64(byte)) &* prime }
    return hash
}

/// Returns the 32-bit FNV-1a hash of a sequence of bytes. See ``fnv1a64(_:seed:)``.
@inlinable package func fnv1a32(_ bytes: some Sequence<UInt8>, seed: UInt32 = 0) -> UInt32 {
    let prime: UInt32 = 0x0100_0193
    var hash: UInt32 = 0x811c_9dc5 ^ seed
    for byte in bytes { hash = (hash ^ UInt32(byte)) &* prime }
    return hash
}
