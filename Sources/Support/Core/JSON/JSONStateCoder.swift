import Synchronization

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// Encodes and decodes a grain's JSON state so that old and new versions of its type can share the state.
///
/// Required properties that are missing from the JSON get their values from the grain's `init()`. Properties that the
/// type does not know are preserved when the state is written again. Both cases are rare. Other states need only
/// ``JSONCoder`` and one scan of the text.
package final class JSONStateCoder<G: Codable & Sendable>: Sendable {
    private let makeInitial: @Sendable () -> G
    private let decoder = JSONCoder.decoder
    private let known = Mutex(KnownProperties())
    /// Whether any decoded state has had unknown properties. Until one does, encoding has nothing to preserve.
    private let hasSeenUnknown = Atomic(false)

    package init(initial: @escaping @Sendable () -> G) { makeInitial = initial }

    /// Decodes a state, or throws a ``JSONMismatch`` that explains why it cannot be decoded.
    package func decode(_ text: Bytes) throws -> G {
        let grain: G
        do {
            grain = try JSONCoder.decode(G.self, from: text)
        } catch DecodingError.keyNotFound {
            grain = try decodeWithInitial(text)
        } catch {
            throw JSONMismatch(error, of: G.self, text: text)
        }
        if hasUnknown(text) { hasSeenUnknown.store(true, ordering: .relaxed) }
        return grain
    }

    /// Encodes a state and preserves the unknown properties of the previous state.
    ///
    /// The `previous` closure is called only if unknown properties are possible.
    package func encode(_ grain: G, over previous: () throws -> Bytes?) throws -> Bytes {
        let bytes = try JSONCoder.encode(grain)
        guard hasSeenUnknown.load(ordering: .relaxed), let previous = try previous(), hasUnknown(previous) else {
            return bytes
        }
        let known = known.withLock { $0 }
        let old = try JSONValue(parsing: previous)
        let new = try JSONValue(parsing: bytes)
        return new.keepingUnknown(of: old, known).sorted.jsonBytes[...]
    }

    // MARK: Slow path

    private func hasUnknown(_ text: Bytes) -> Bool {
        let finding = known.withLock { $0 }.finding(in: text)
        guard finding == .unseen else { return finding == .unknown }
        // Decoding is needed only for its side effect, which records the members that the type knows.
        _ = try? decodeWithInitial(text)
        return known.withLock { $0 }.finding(in: text) == .unknown
    }

    private func decodeWithInitial(_ text: Bytes) throws -> G {
        let notes = PropertyNotes(known.withLock { $0 })
        let initial = Data(try JSONCoder.encode(makeInitial()))
        do {
            let grain = try decoder.withDecoder(of: Data(text)) { [decoder] upper in
                try decoder.withDecoder(of: initial) { lower in
                    try LayeredDecoder(upper: upper, lower: lower, notes: notes, place: []).decode(G.self)
                }
            }
            known.withLock { $0 = notes.known }
            return grain
        } catch {
            throw JSONMismatch(error, of: G.self, text: text)
        }
    }
}
