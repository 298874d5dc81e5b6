import NIOCore

/// An error indicating that the bytes a client sent are not exactly one valid record batch.
struct InvalidBatch: Error {
    var error: KafkaErrorCode
    var message: String
}

extension RecordBatch {
    /// The topic's constraints on a batch.
    struct Requirements: Sendable {
        /// The topic's `max.message.bytes` setting.
        var maximumBytes: Int
        /// Whether every record must have a key, as in compacted topics.
        var requiresKeys: Bool
    }

    /// Validates the records that a produce request contains for one partition.
    ///
    /// The bytes must be exactly one complete batch in format version 2, with a correct checksum and record count.
    /// Compressed records are not inspected and are stored unchanged.
    static func validated(
        _ slice: ByteBuffer, requirements: Requirements
    ) throws(InvalidBatch) -> RecordBatch {
        let result: Result<RecordBatch, InvalidBatch> = slice.withUnsafeReadableBytes { bytes in
            do throws(InvalidBatch) {
                let header = try check(bytes, requirements)
                return .success(RecordBatch(header: header, bytes: Array(bytes)))
            } catch {
                return .failure(error)
            }
        }
        return try result.get()
    }

    private static func check(
        _ bytes: UnsafeRawBufferPointer, _ requirements: Requirements
    ) throws(InvalidBatch) -> RecordBatchHeader {
        if bytes.count > 16, bytes[16] < 2 {
            throw InvalidBatch(
                error: .unsupportedForMessageFormat,
                message: "Message format \(bytes[16]) is not supported. Use format 2.")
        }
        guard let header = RecordBatchHeader(bytes) else {
            throw InvalidBatch(
                error: .corruptMessage, message: "The \(bytes.count) bytes received are not a record batch.")
        }
        guard header.magic == 2 else {
            throw InvalidBatch(error: .invalidRecord, message: "The batch has the unknown magic byte \(header.magic).")
        }
        guard header.byteCount >= RecordBatchHeader.size, header.byteCount <= bytes.count else {
            throw InvalidBatch(
                error: .corruptMessage,
                message: "The batch declares \(header.byteCount) bytes, but \(bytes.count) were received.")
        }
        guard header.byteCount == bytes.count else {
            throw InvalidBatch(
                error: .invalidRecord, message: "A produce request must contain exactly one batch per partition.")
        }
        guard header.byteCount <= requirements.maximumBytes else {
            throw InvalidBatch(
                error: .messageTooLarge,
                message: "The batch has \(header.byteCount) bytes, but the topic's max.message.bytes is "
                    + "\(requirements.maximumBytes).")
        }
        guard RecordBatchHeader.checksum(ofBatch: bytes) == header.checksum else {
            throw InvalidBatch(error: .corruptMessage, message: "The batch has an incorrect checksum.")
        }
        try checkFields(header)
        if !header.isCompressed { try checkRecords(bytes, header: header, requirements: requirements) }
        return header
    }

    private static func checkFields(_ header: RecordBatchHeader) throws(InvalidBatch) {
        guard !header.isControl else {
            throw InvalidBatch(error: .invalidRecord, message: "Clients cannot write control batches.")
        }
        guard header.recordCount >= 1, header.lastOffsetDelta == header.recordCount - 1 else {
            throw InvalidBatch(
                error: .invalidRecord,
                message: "The batch has an invalid record count (\(header.recordCount)) for its last offset delta "
                    + "(\(header.lastOffsetDelta)).")
        }
        guard header.compressionType <= 4 else {
            throw InvalidBatch(
                error: .unsupportedCompressionType, message: "Compression type \(header.compressionType) is unknown.")
        }
        if header.producerID >= 0 {
            guard header.producerEpoch >= 0, header.baseSequence >= 0 else {
                throw InvalidBatch(
                    error: .invalidRecord,
                    message: "Producer \(header.producerID) sent epoch \(header.producerEpoch) and sequence "
                        + "\(header.baseSequence). Neither may be negative.")
            }
        } else if header.isTransactional {
            throw InvalidBatch(error: .invalidRecord, message: "A transactional batch must have a producer ID.")
        }
    }

    private static func checkRecords(
        _ bytes: UnsafeRawBufferPointer, header: RecordBatchHeader, requirements: Requirements
    ) throws(InvalidBatch) {
        var reader = RecordReader(batch: bytes)
        for expected in 0..<header.recordCount {
            guard let record = reader.next() else {
                throw InvalidBatch(error: .invalidRecord, message: "Record \(expected) of the batch is malformed.")
            }
            guard record.offsetDelta == expected else {
                throw InvalidBatch(
                    error: .invalidRecord,
                    message: "Record \(expected) of the batch has the incorrect offset delta \(record.offsetDelta).")
            }
            if requirements.requiresKeys, record.key == nil {
                throw InvalidBatch(
                    error: .invalidRecord,
                    message: "Record \(expected) has no key. A compacted topic requires a key for every record.")
            }
        }
        guard reader.isAtEnd else {
            throw InvalidBatch(error: .invalidRecord, message: "The batch has extra bytes after its last record.")
        }
    }
}
