package import NIOCore

/// The unit of data on a connection between nodes.
///
/// ```
/// 0      4         5      6       7
/// ┌──────┬─────────┬──────┬───────┬──────────┐
/// │length│ version │ kind │ flags │ body …   │   length (UInt32, big-endian) counts all that follows it
/// └──────┴─────────┴──────┴───────┴──────────┘
/// ```
///
/// `version` identifies this layout. It lets a node distinguish a peer of another version from invalid data before
/// reading anything else. The handshake negotiates the format of the bodies. The only flag is ``compressed``.
package struct Frame: Sendable, Equatable {
    package enum Kind: UInt8, Sendable, CaseIterable {
        case hello = 1
        /// The dialer's proof that it knows the cluster secret.
        case proof = 2
        /// The listener's proof that it knows the cluster secret. This frame opens the connection.
        case welcome = 3
        /// The reason that the connection is rejected. No frames follow it.
        case refusal = 4
        case ping = 5
        case pong = 6
        /// The sender accepts no more calls on this connection, but still responds to calls in progress.
        case goAway = 7
        case request = 8
        case reply = 9
        case error = 10
        /// The caller no longer needs the response.
        case cancel = 11
        /// A message of the membership protocol.
        case message = 12
    }

    /// The version of the frame layout.
    package static let version: UInt8 = 1
    package static let headerLength = 7
    /// The number of header bytes that the length field includes.
    package static let lengthOverhead = 3
    /// The flag for a compressed body, which consists of the uncompressed size (UInt32) and one LZ4 block.
    package static let compressed: UInt8 = 1

    package var kind: Kind
    package var body: ByteBuffer

    package init(kind: Kind, body: ByteBuffer = ByteBuffer()) {
        self.kind = kind
        self.body = body
    }
}

extension ByteBuffer {
    /// Appends one frame, and fills in its length after the body is written.
    package mutating func writeFrame(_ kind: Frame.Kind, _ writeBody: (inout ByteBuffer) -> Void = { _ in }) {
        let start = writerIndex
        writeMultipleIntegers(UInt32(0), Frame.version, kind.rawValue, UInt8(0))
        writeBody(&self)
        setInteger(UInt32(writerIndex - start - 4), at: start)
    }
}

/// Splits a byte stream into frames. It is a value type without I/O.
///
/// The splitter buffers at most one incomplete frame of up to ``maximumLength`` bytes, plus the data from one read. It
/// validates a length as soon as its four bytes arrive, so a frame that claims 4 GiB causes no allocation. The same
/// limit applies to the decompressed size of a body.
package struct FrameSplitter {
    /// The maximum size of a frame, excluding its length field, in bytes.
    package var maximumLength: Int
    /// Whether compressed frames are allowed. Connections allow them only after the handshake.
    package var acceptsCompressed: Bool
    private var bytes = ByteBuffer()

    package init(maximumLength: Int, acceptsCompressed: Bool = true) {
        self.maximumLength = maximumLength
        self.acceptsCompressed = acceptsCompressed
    }

    /// The number of buffered bytes that are not yet part of a complete frame.
    package var unfinishedBytes: Int { bytes.readableBytes }

    package mutating func append(_ received: ByteBuffer) {
        if bytes.readableBytes == 0 {
            bytes = received
        } else {
            var received = received
            bytes.discardReadBytes()
            bytes.writeBuffer(&received)
        }
    }

    /// Returns the next complete frame, or `nil` if more bytes are needed.
    ///
    /// - Throws: ``WireError`` if the length, version, kind or compressed body is invalid. The connection is unusable
    ///   afterward.
    package mutating func next() throws(WireError) -> Frame? {
        guard let length = bytes.getInteger(at: bytes.readerIndex, as: UInt32.self) else { return nil }
        guard length >= Frame.lengthOverhead, length <= maximumLength else {
            throw WireError(.badLength, badLength(length))
        }
        guard bytes.readableBytes >= 4 + Int(length) else { return nil }
        guard
            let (_, version, rawKind, flags) = bytes.readMultipleIntegers(as: (UInt32, UInt8, UInt8, UInt8).self),
            let body = bytes.readSlice(length: Int(length) - Frame.lengthOverhead)
        else { return nil }
        guard version == Frame.version else {
            throw WireError(.incompatible, "expected frame version \(Frame.version), but received \(version)")
        }
        guard let kind = Frame.Kind(rawValue: rawKind), flags & ~Frame.compressed == 0,
            flags == 0 || acceptsCompressed
        else {
            throw WireError(.badKind, "unexpected frame of kind \(rawKind) with flags \(flags)")
        }
        guard flags == 0 else {
            return Frame(kind: kind, body: try FrameCompression.decompress(body, limit: maximumLength))
        }
        return Frame(kind: kind, body: body)
    }

    private func badLength(_ length: UInt32) -> String {
        // These are the first bytes of a TLS handshake record, interpreted as a length.
        if length >> 16 == 0x1603 { return "the peer uses TLS, but this node is not configured for it" }
        return "the frame length \(length) is not between \(Frame.lengthOverhead) and \(maximumLength) bytes"
    }
}
