import NIOCore
import NIOWebSocket

/// Validates frames and joins fragments into messages, as sections 5 and 7 of RFC 6455 require. It performs no I/O.
struct MessageAssembler {
    enum Event: Equatable {
        case message(WebSocket.Message)
        case ping(ByteBuffer)
        case close(WebSocket.Closed)
    }

    /// Whether the peer is a client. Clients must mask their frames, and servers must not.
    private let expectsMask: Bool
    private let maximumSize: Int
    private var partial: (isText: Bool, bytes: ByteBuffer)?
    /// The limits of an untrusted peer.
    var limiter: InputLimiter?

    /// The size of the fragments that have arrived of an incomplete message.
    var partialSize: Int { partial?.bytes.readableBytes ?? 0 }

    init(expectsMask: Bool, maximumSize: Int) {
        self.expectsMask = expectsMask
        self.maximumSize = maximumSize
    }

    /// Consumes frames until they produce an event. Returns `nil` if more bytes are needed.
    ///
    /// - Throws: The status with which the connection must be failed.
    mutating func next(from input: inout ByteBuffer) throws(WebSocket.Closed) -> Event? {
        while let frame = try readFrame(from: &input) {
            try limiter?.countFrame(payloadSize: frame.length)
            guard let event = try event(for: frame) else { continue }
            if case .message = event { limiter?.countMessage() }
            return event
        }
        return nil
    }

    /// Consumes one complete frame. SwiftNIO's decoder works only inside a pipeline, where it cannot decode on demand.
    private func readFrame(from input: inout ByteBuffer) throws(WebSocket.Closed) -> WebSocketFrame? {
        var rest = input
        guard let (first, second) = rest.readMultipleIntegers(as: (UInt8, UInt8).self) else { return nil }
        let isFinal = first & 0x80 != 0
        let opcode = WebSocketOpcode(encodedWebSocketOpcode: first & 0x0F)
        guard first & 0x70 == 0, let opcode else { throw violation("A reserved bit is set.") }
        guard (second & 0x80 != 0) == expectsMask else { throw violation("Only a client's frames must be masked.") }
        guard !opcode.isControlOpcode || isFinal && second & 0x7F <= 125 else {
            throw violation("A control frame is fragmented or too long.")
        }
        let length: UInt64? =
            switch second & 0x7F {
            case 126: rest.readInteger(as: UInt16.self).map(UInt64.init)
            case 127: rest.readInteger()
            default: UInt64(second & 0x7F)
            }
        guard let length else { return nil }
        guard length <= maximumSize || opcode.isControlOpcode else { throw tooLarge }
        guard let mask = rest.readBytes(length: expectsMask ? 4 : 0), let data = rest.readSlice(length: Int(length))
        else { return nil }
        input = rest
        return WebSocketFrame(fin: isFinal, opcode: opcode, maskKey: WebSocketMaskingKey(mask), data: data)
    }

    private mutating func event(for frame: WebSocketFrame) throws(WebSocket.Closed) -> Event? {
        let payload = frame.unmaskedPayload
        switch frame.opcode {
        case .ping: return .ping(payload)
        case .pong: return nil
        case .connectionClose: return .close(try status(in: payload))
        case .text, .binary:
            guard partial == nil else { throw violation("The previous message is incomplete.") }
            partial = (frame.opcode == .text, payload)
        case .continuation:
            guard let size = partial?.bytes.readableBytes else { throw violation("There is no message to continue.") }
            guard size + payload.readableBytes <= maximumSize else { throw tooLarge }
            partial?.bytes.writeImmutableBuffer(payload)
        default: throw violation("The opcode is unknown.")
        }
        guard frame.fin, let (isText, bytes) = partial.take() else { return nil }
        return .message(isText ? .text(try text(bytes)) : .binary(Array(buffer: bytes)))
    }

    private func status(in payload: ByteBuffer) throws(WebSocket.Closed) -> WebSocket.Closed {
        guard payload.readableBytes > 0 else { return WebSocket.Closed(code: 1_005, reason: "") }
        var payload = payload
        guard let code = payload.readInteger(as: UInt16.self),
            [1_000...1_003, 1_007...1_014, 3_000...4_999].contains(where: { $0.contains(code) })
        else { throw violation("The status code of the close frame is invalid.") }
        return WebSocket.Closed(code: Int(code), reason: try text(payload))
    }

    private func text(_ bytes: ByteBuffer) throws(WebSocket.Closed) -> String {
        guard let text = bytes.withUnsafeReadableBytes({ String(validating: $0, as: UTF8.self) }) else {
            throw WebSocket.Closed(code: 1_007, reason: "The text is not valid UTF-8.")
        }
        return text
    }

    private var tooLarge: WebSocket.Closed {
        WebSocket.Closed(code: 1_009, reason: "The message is larger than \(maximumSize) bytes.")
    }

    private func violation(_ reason: String) -> WebSocket.Closed { WebSocket.Closed(code: 1_002, reason: reason) }
}

extension WebSocketFrame {
    /// The payload without its mask. SwiftNIO's `unmaskedData` handles one byte at a time, which occupies the event loop
    /// for tens of milliseconds in a development build.
    fileprivate var unmaskedPayload: ByteBuffer {
        guard let maskKey else { return data }
        let mask = Array(maskKey) + Array(maskKey)
        let maskWord = mask.withUnsafeBytes { $0.loadUnaligned(as: UInt64.self) }
        var payload = data
        payload.withUnsafeMutableReadableBytes { bytes in
            guard let start = bytes.baseAddress else { return }
            var offset = 0
            while offset + 8 <= bytes.count {
                let word = UnsafeRawPointer(start + offset).loadUnaligned(as: UInt64.self)
                (start + offset).storeBytes(of: word ^ maskWord, as: UInt64.self)
                offset += 8
            }
            for index in offset..<bytes.count { bytes[index] ^= mask[index - offset] }
        }
        return payload
    }
}
