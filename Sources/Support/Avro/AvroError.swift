public import OrchestraCore

/// An error caused by invalid Avro data, an invalid schema, or a failed schema registry lookup.
public struct AvroError: Error, Sendable, Hashable, CustomStringConvertible {
    /// A stable, machine-readable identifier for a kind of error.
    public struct Code: RawRepresentable, Hashable, Sendable, CustomStringConvertible {
        /// The name of the code.
        public var rawValue: String

        /// Creates a code with the given name.
        public init(rawValue: String) { self.rawValue = rawValue }

        public var description: String { rawValue }

        /// The data does not begin with Confluent's magic byte and a schema ID.
        public static let notFramed = Code(rawValue: "notFramed")
        /// The data ends in the middle of a value.
        public static let endOfData = Code(rawValue: "endOfData")
        /// The data contains extra bytes after the value.
        public static let trailingBytes = Code(rawValue: "trailingBytes")
        /// The data contains a number, length, union branch or enum symbol that the schema does not allow.
        public static let malformed = Code(rawValue: "malformed")
        /// A string in the data is not valid UTF-8.
        public static let invalidUTF8 = Code(rawValue: "invalidUTF8")
        /// The data exceeds the decoder's limit on nesting depth or on the number of values.
        public static let limitExceeded = Code(rawValue: "limitExceeded")
        /// The text is not a valid Avro schema.
        public static let invalidSchema = Code(rawValue: "invalidSchema")
        /// Data written with the writer's schema cannot be read with the reader's schema.
        public static let incompatibleSchema = Code(rawValue: "incompatibleSchema")
        /// The data was written as a different record type than the caller requested.
        public static let wrongRecord = Code(rawValue: "wrongRecord")
        /// The registry has no schema with the ID that the data specifies.
        public static let unknownSchemaID = Code(rawValue: "unknownSchemaID")
        /// The registry is unavailable. A retry may succeed.
        public static let registryUnavailable = Code(rawValue: "registryUnavailable")
        /// The record type was encoded before it was registered, which is a programming error.
        public static let notRegistered = Code(rawValue: "notRegistered")
    }

    /// The kind of error.
    public var code: Code
    /// A human-readable description of the error.
    public var message: String

    /// Creates an error with a code and a human-readable message.
    public init(_ code: Code, _ message: String) {
        self.code = code
        self.message = message
    }

    /// Whether a retry of the same call may succeed. This is `true` only if the registry was unavailable.
    public var isRetriable: Bool { code == .registryUnavailable }

    public var description: String { "\(code): \(message)" }

    /// The equivalent ``OrchestraError``, with this error as its cause.
    public var orchestraError: OrchestraError {
        switch code {
        case .registryUnavailable: OrchestraError(.unavailable, message, cause: self)
        case .notRegistered: OrchestraError(.internalError, message, cause: self)
        default: OrchestraError(.invalidArgument, message, cause: self)
        }
    }

    /// Returns a copy of the error whose message is prefixed with the location where it occurred.
    package func at(_ location: String) -> AvroError { AvroError(code, "\(location): \(message)") }
}
