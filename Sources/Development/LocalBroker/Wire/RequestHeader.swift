import NIOCore

/// The header of a request. Flexible requests use header version 2, which has tagged fields. Others use version 1.
struct RequestHeader: Sendable, Hashable {
    var apiKey: Int16
    var apiVersion: Int16
    var correlationID: Int32
    var clientID: String?

    /// Reads the fixed-size fields, which determine the encoding of the rest of the request, without consuming them.
    ///
    /// - Returns: `nil` if the frame is too short.
    static func peek(_ frame: ByteBuffer) -> (apiKey: Int16, apiVersion: Int16, correlationID: Int32)? {
        guard
            let fields = frame.getMultipleIntegers(at: frame.readerIndex, as: (Int16, Int16, Int32).self)
        else { return nil }
        return (fields.0, fields.1, fields.2)
    }

    /// Reads the whole header and leaves `wire` positioned at the start of the message body.
    init(_ wire: inout WireCodec) throws(WireError) {
        apiKey = 0
        apiVersion = 0
        correlationID = 0
        try fields(&wire)
    }

    init(apiKey: Int16, apiVersion: Int16, correlationID: Int32, clientID: String?) {
        self.apiKey = apiKey
        self.apiVersion = apiVersion
        self.correlationID = correlationID
        self.clientID = clientID
    }

    mutating func fields(_ wire: inout WireCodec) throws(WireError) {
        try wire.int16(&apiKey)
        try wire.int16(&apiVersion)
        try wire.int32(&correlationID)
        try wire.nullableString(&clientID, compact: false)
        if wire.isFlexible { try wire.taggedFields() }
    }
}

enum ResponseFrame {
    /// Encodes a complete frame, which consists of the length prefix, the response header and the message.
    static func encode(
        _ response: some WireStructure, api: KafkaAPI, version: Int16, correlationID: Int32, sizeHint: Int = 256,
        allocator: ByteBufferAllocator
    ) throws(WireError) -> ByteBuffer {
        var buffer = allocator.buffer(capacity: sizeHint + 16)
        buffer.writeInteger(Int32(0))
        buffer.writeInteger(correlationID)
        let isFlexible = api.isFlexible(version)
        var wire = WireCodec(writingTo: buffer, version: version, isFlexible: isFlexible)
        buffer = ByteBuffer()  // Make the codec the only owner, so that its first write does not copy the buffer.
        if isFlexible, api.key != .apiVersions { try wire.taggedFields() }
        var message = response
        try wire.structure(&message)
        var frame = wire.takeBuffer()
        guard let length = Int32(exactly: frame.readableBytes - 4) else {
            throw WireError("The response has \(frame.readableBytes) bytes, which exceeds the maximum frame size.")
        }
        frame.setInteger(length, at: frame.readerIndex)
        return frame
    }
}
