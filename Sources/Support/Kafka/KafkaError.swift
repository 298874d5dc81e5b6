package import Logging

/// An error from a Kafka client, classified by how the caller can recover.
package struct KafkaError: Error, Sendable, Hashable, CustomStringConvertible {
    /// The categories of errors.
    package enum Kind: String, Sendable, Hashable {
        /// The call had no effect, and a retry may succeed.
        case retriable
        /// The transaction was aborted cleanly. Its batch can be retried.
        case abortable
        /// A newer producer with the same transactional id exists, the broker timed out this producer's transaction,
        /// or the transactional id expired. This producer can never write again.
        case fenced
        /// The client can never be used again. Close it and create a new one.
        case fatal
        /// The records may or may not have been written.
        case outcomeUnknown
        /// The operation timed out and is not known to have had any effect.
        case timedOut
        /// The send queue is full, so nothing was sent. Wait for outstanding records to complete.
        case queueFull
        /// The record exceeds the size limit of the client or the topic. Retrying cannot succeed.
        case tooLarge
        /// The start offset does not exist, or no longer exists.
        case offsetOutOfRange
        /// The topic or partition does not exist.
        case unknownTopic
        /// The client was closed, or the waiting task was cancelled.
        case closed
        /// A property is unknown or reserved, or librdkafka rejects its value.
        case badConfiguration
    }

    package var kind: Kind
    /// librdkafka's name of the error, such as `_MSG_TIMED_OUT`.
    package var name: String
    /// A description of the failure, including the values involved.
    package var message: String
    /// The suggested fix, if one is known.
    package var nextStep: String?
    /// Whether the root cause is logged elsewhere. This applies to a Kafka outage and to the failure of a shared
    /// producer, each of which is logged once.
    package var isAlreadyLogged: Bool

    package init(kind: Kind, name: String, message: String, nextStep: String? = nil, isAlreadyLogged: Bool = false) {
        self.kind = kind
        self.name = name
        self.message = message
        self.nextStep = nextStep
        self.isAlreadyLogged = isAlreadyLogged
    }

    /// Whether the Kafka user lacks a permission. Retries fail until the permission is granted.
    package var isForbidden: Bool { name.hasSuffix("AUTHORIZATION_FAILED") }

    /// Returns the level at which to log this error.
    ///
    /// - Parameter level: The usual level. If the root cause is already logged, the result is `debug` instead.
    package func level(_ level: Logger.Level) -> Logger.Level { isAlreadyLogged ? .debug : level }

    package var description: String {
        "\(kind.rawValue): \(message) [\(name)]" + (nextStep.map { " (\($0))" } ?? "")
    }
}
