package import NIOCore
import OrchestraCompression

/// Compresses the bodies of large frames with LZ4.
package enum FrameCompression {
    /// Compresses the last frame in `buffer`, which begins at `start`, in place.
    ///
    /// The frame is unchanged unless its body is at least `threshold` bytes long and shrinks by at least an eighth.
    package static func compress(_ buffer: inout ByteBuffer, frameAt start: Int, threshold: Int) {
        let bodyStart = start + Frame.headerLength
        let size = buffer.writerIndex - bodyStart
        guard size >= threshold, size > 16, size <= LZ4.maximumSize else { return }
        let limit = size - size / 8
        var block = ByteBufferAllocator().buffer(capacity: 4 + limit)
        block.writeInteger(UInt32(size))
        let isWritten = buffer.withVeryUnsafeBytes { bytes in
            let source = UnsafeRawBufferPointer(rebasing: bytes[bodyStart..<bodyStart + size])
            return block.writeWithUnsafeMutableBytes(minimumWritableBytes: limit) { target in
                LZ4.compress(source, into: UnsafeMutableRawBufferPointer(rebasing: target.prefix(limit))) ?? 0
            } > 0
        }
        guard isWritten else { return }
        buffer.moveWriterIndex(to: bodyStart)
        buffer.setInteger(Frame.compressed, at: bodyStart - 1)
        buffer.writeBuffer(&block)
        buffer.setInteger(UInt32(buffer.writerIndex - start - 4), at: start)
    }

    /// Decompresses the body of a frame.
    ///
    /// - Parameters:
    ///   - body: The compressed body, which consists of the uncompressed size and an LZ4 block.
    ///   - limit: The maximum uncompressed size, in bytes. It is checked before any allocation.
    package static func decompress(_ body: ByteBuffer, limit: Int) throws(WireError) -> ByteBuffer {
        var block = body
        guard let claimed = block.readInteger(as: UInt32.self) else {
            throw WireError(.malformed, "the compressed frame has no size field")
        }
        let size = Int(claimed)
        // One compressed byte expands to at most 255 bytes.
        guard size <= limit, size <= block.readableBytes * 255 else {
            throw WireError(
                .badLength,
                "a compressed frame of \(block.readableBytes) bytes claims an invalid size of \(size) bytes "
                    + "(the limit is \(limit))")
        }
        var decompressed = ByteBufferAllocator().buffer(capacity: size)
        let written = block.withUnsafeReadableBytes { source in
            decompressed.writeWithUnsafeMutableBytes(minimumWritableBytes: size) { target in
                LZ4.decompress(source, into: UnsafeMutableRawBufferPointer(rebasing: target.prefix(size))) ?? 0
            }
        }
        guard written == size else { throw WireError(.malformed, "the compressed frame is corrupt") }
        return decompressed
    }
}
