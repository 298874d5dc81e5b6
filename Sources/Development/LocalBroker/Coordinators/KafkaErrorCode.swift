/// An error code of the Kafka protocol. The code ``none`` means success.
///
/// The coordinators return these codes, and the wire layer encodes `rawValue`. The names and numbers match
/// `org.apache.kafka.common.protocol.Errors`.
struct KafkaErrorCode: RawRepresentable, Error, Hashable, Sendable, CustomStringConvertible {
    var rawValue: Int16

    init(rawValue: Int16) { self.rawValue = rawValue }

    private init(_ rawValue: Int16) { self.rawValue = rawValue }

    static let unknownServerError = KafkaErrorCode(-1)
    static let none = KafkaErrorCode(0)
    static let offsetOutOfRange = KafkaErrorCode(1)
    static let corruptMessage = KafkaErrorCode(2)
    static let unknownTopicOrPartition = KafkaErrorCode(3)
    static let messageTooLarge = KafkaErrorCode(10)
    static let offsetMetadataTooLarge = KafkaErrorCode(12)
    static let invalidTopic = KafkaErrorCode(17)
    static let invalidRequiredAcks = KafkaErrorCode(21)
    static let illegalGeneration = KafkaErrorCode(22)
    static let inconsistentGroupProtocol = KafkaErrorCode(23)
    static let invalidGroupID = KafkaErrorCode(24)
    static let unknownMemberID = KafkaErrorCode(25)
    static let invalidSessionTimeout = KafkaErrorCode(26)
    static let rebalanceInProgress = KafkaErrorCode(27)
    static let unsupportedVersion = KafkaErrorCode(35)
    static let topicAlreadyExists = KafkaErrorCode(36)
    static let invalidPartitions = KafkaErrorCode(37)
    static let invalidReplicationFactor = KafkaErrorCode(38)
    static let invalidReplicaAssignment = KafkaErrorCode(39)
    static let invalidConfig = KafkaErrorCode(40)
    static let invalidRequest = KafkaErrorCode(42)
    static let unsupportedForMessageFormat = KafkaErrorCode(43)
    static let policyViolation = KafkaErrorCode(44)
    static let outOfOrderSequenceNumber = KafkaErrorCode(45)
    static let invalidProducerEpoch = KafkaErrorCode(47)
    static let invalidTransactionState = KafkaErrorCode(48)
    static let invalidProducerIDMapping = KafkaErrorCode(49)
    static let invalidTransactionTimeout = KafkaErrorCode(50)
    static let operationNotAttempted = KafkaErrorCode(55)
    static let kafkaStorageError = KafkaErrorCode(56)
    static let nonEmptyGroup = KafkaErrorCode(68)
    static let groupIDNotFound = KafkaErrorCode(69)
    static let fetchSessionIDNotFound = KafkaErrorCode(70)
    static let unknownLeaderEpoch = KafkaErrorCode(75)
    static let unsupportedCompressionType = KafkaErrorCode(76)
    static let memberIDRequired = KafkaErrorCode(79)
    static let groupMaximumSizeReached = KafkaErrorCode(81)
    static let fencedInstanceID = KafkaErrorCode(82)
    static let groupSubscribedToTopic = KafkaErrorCode(86)
    static let invalidRecord = KafkaErrorCode(87)
    static let unstableOffsetCommit = KafkaErrorCode(88)
    static let producerFenced = KafkaErrorCode(90)
    static let unknownTopicID = KafkaErrorCode(100)
    static let transactionalIDNotFound = KafkaErrorCode(105)

    var description: String { "Kafka error \(rawValue)" }
}
