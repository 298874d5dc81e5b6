/// The stable name of a kind of grain, as it appears in state keys, calls and dashboards.
///
/// A name consists of 1 to 100 of the characters `A-Z a-z 0-9 . _ -`.
///
/// ```swift
/// static let type: GrainType = "counter"
/// ```
public struct GrainType: Hashable, Sendable, ExpressibleByStringLiteral, CustomStringConvertible {
    /// The name of the type.
    public let name: String

    /// Creates a grain type from a name that is known only at run time.
    ///
    /// - Parameter name: 1 to 100 of the characters `A-Z a-z 0-9 . _ -`.
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the name is invalid.
    public init(_ name: String) throws(OrchestraError) {
        guard GrainType.isValid(name) else {
            throw OrchestraError(
                .invalidArgument, "\"\(name)\" is not a valid grain type.",
                nextStep: "Use 1 to 100 of the characters A-Z a-z 0-9 . _ -.")
        }
        self.name = name
    }

    /// Creates a grain type from a string literal. Traps if the name is invalid.
    public init(stringLiteral name: String) {
        precondition(
            GrainType.isValid(name),
            "\"\(name)\" is not a valid grain type. Use 1 to 100 of the characters A-Z a-z 0-9 . _ -.")
        self.name = name
    }

    public var description: String { name }

    private static func isValid(_ name: String) -> Bool {
        (1...100).contains(name.utf8.count)
            && name.utf8.allSatisfy { byte in
                switch byte {
                case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
                    UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "."), UInt8(ascii: "_"), UInt8(ascii: "-"):
                    true
                default: false
                }
            }
    }
}

/// The identity of a grain: its type and its key, written `type/key`.
///
/// The key alone determines the partition, so grains of different types that have the same key have the same owner.
public struct GrainID: Hashable, Sendable, CustomStringConvertible {
    /// The maximum length of a key, in bytes of UTF-8.
    public static let maximumKeyLength = 512

    /// The type of the grain.
    public let type: GrainType
    /// The key that identifies the grain within its type.
    public let key: String

    /// Creates an id from a type and a key.
    ///
    /// - Parameters:
    ///   - type: The type of the grain.
    ///   - key: 1 to ``maximumKeyLength`` bytes of UTF-8 without NUL characters.
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the key is empty, is too long or contains NUL.
    public init(type: GrainType, key: String) throws(OrchestraError) {
        guard GrainID.isKey(key) else {
            throw OrchestraError(
                .invalidArgument, "\"\(key.truncated(toBytes: 100))\" is not a valid \(type) key.",
                nextStep: "Use 1 to \(GrainID.maximumKeyLength) bytes of UTF-8 without NUL. "
                    + "This key has \(key.utf8.count) bytes.")
        }
        self.type = type
        self.key = key
    }

    /// Returns whether a string is a valid grain key.
    package static func isKey(_ text: String) -> Bool {
        (1...maximumKeyLength).contains(text.utf8.count) && !text.containsNUL
    }

    /// Parses an id of the form `type/key`. The key may contain slashes.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the slash is missing or the type or key is invalid.
    public init(parsing text: String) throws(OrchestraError) {
        // Search by byte, because a key may start with a combining character that merges with the slash.
        guard let slash = text.utf8.firstIndex(of: UInt8(ascii: "/")) else {
            throw OrchestraError(
                .invalidArgument, "\"\(text)\" is not a valid grain id.", nextStep: "Use the form type/key.")
        }
        try self.init(
            type: GrainType(String(text[..<slash])), key: String(text[text.utf8.index(after: slash)...]))
    }

    public var description: String { "\(type.name)/\(key)" }

    /// Compares keys byte by byte, as Kafka does. The composed and decomposed forms of "é" are different keys.
    public static func == (left: GrainID, right: GrainID) -> Bool {
        left.type == right.type && left.key.hasSameBytes(as: right.key)
    }

    /// Hashes only the key. Lookups are frequent, and grains of different types rarely share a key.
    public func hash(into hasher: inout Hasher) { hasher.combine(key) }
}
