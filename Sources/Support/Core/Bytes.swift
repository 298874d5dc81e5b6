/// The bytes of records, states, calls and replies.
///
/// A slice of `Bytes` has the same type and shares its storage, so a state or command can be extracted from its record
/// without a copy. As a result, the first index is not always 0. Use `first`, `prefix` and `dropFirst` instead of
/// integer indices. `Bytes(array)` does not copy the array.
public typealias Bytes = ArraySlice<UInt8>
