#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

extension String {
    /// Decodes UTF-8, or returns `nil` if the bytes are invalid.
    ///
    /// This is equivalent to `init(validating:as:)`, but several times faster.
    package init?(utf8 bytes: UnsafeBufferPointer<UInt8>) {
        var text = String(decoding: bytes, as: UTF8.self)
        // Decoding replaces invalid sequences, so any difference means that the input was invalid.
        guard text.withUTF8({ $0.isSame(as: bytes) }) else { return nil }
        self = text
    }

    package init?(utf8 bytes: Bytes) {
        guard let text = bytes.withUnsafeBufferPointer(String.init(utf8:)) else { return nil }
        self = text
    }

    /// Returns the longest prefix of whole Unicode scalars that fits in `limit` bytes of UTF-8.
    package func cut(toUTF8Length limit: Int) -> String {
        guard utf8.count > limit else { return self }
        var end = utf8.index(utf8.startIndex, offsetBy: limit)
        while end > utf8.startIndex, end.samePosition(in: unicodeScalars) == nil { end = utf8.index(before: end) }
        return String(self[..<end])
    }

    /// Returns the string unchanged if it fits in `size` bytes of UTF-8. Otherwise, returns the prefix that fits,
    /// followed by "…".
    package func truncated(toBytes size: Int) -> String {
        utf8.count > size ? cut(toUTF8Length: size) + "…" : self
    }

    /// Returns whether two strings have identical UTF-8 bytes.
    ///
    /// Unlike `==`, this distinguishes composed and decomposed characters, as Kafka does. It is as fast as `==` and ten
    /// times as fast as `utf8.elementsEqual`.
    package func hasSameBytes(as other: String) -> Bool {
        let result = utf8.withContiguousStorageIfAvailable { own in
            other.utf8.withContiguousStorageIfAvailable { own.isSame(as: $0) }
        }
        return (result ?? nil) ?? utf8.elementsEqual(other.utf8)
    }

    /// Whether the string contains a NUL byte. This is several times faster than `utf8.contains(0)`.
    var containsNUL: Bool {
        var text = self
        return text.withUTF8 { $0.contains(0) }
    }
}

extension UnsafeBufferPointer<UInt8> {
    fileprivate func isSame(as other: Self) -> Bool {
        guard count == other.count else { return false }
        guard let first = baseAddress, let second = other.baseAddress else { return isEmpty }
        return memcmp(first, second, count) == 0
    }
}

/// Returns the offset of the first invalid UTF-8 sequence, or `nil` if all bytes are valid.
package func firstInvalidUTF8Offset(in bytes: some Sequence<UInt8>) -> Int? {
    var parser = Unicode.UTF8.ForwardParser()
    var iterator = bytes.makeIterator()
    var offset = 0
    while true {
        switch parser.parseScalar(from: &iterator) {
        case .valid(let scalar): offset += scalar.count
        case .emptyInput: return nil
        case .error: return offset
        }
    }
}

extension UInt8 {
    /// The line feed character.
    package static let newline = UInt8(ascii: "\n")
}

extension String {
    /// Returns the parts before and after the last occurrence of a separator, or `nil` if there is none.
    ///
    /// Unlike `split(separator:)`, it also finds a separator that forms one character with its neighbor.
    package func split(atLast separator: Unicode.Scalar) -> (head: String, tail: String)? {
        let scalars = unicodeScalars
        guard let index = scalars.lastIndex(of: separator) else { return nil }
        return (String(scalars[..<index]), String(scalars[scalars.index(after: index)...]))
    }
}

extension String {
    /// Whether the text is in Unicode's composed form (NFC). Two such strings are equal only if their bytes are.
    ///
    /// Check this for a name that grants access, because Swift treats all spellings of a text as equal.
    package var isComposed: Bool {
        return composedUTF8.elementsEqual(utf8)
    }

    /// The bytes of the text in Unicode's composed form, which are the same for all equal strings.
    package var composedUTF8: [UInt8] {
        var composed: [UInt8] = []
        // This is the normalization that `==` uses. Foundation's differs for Hangul and for recent scripts.
        _withNFCCodeUnits { composed.append($0) }
        return composed
    }
}
