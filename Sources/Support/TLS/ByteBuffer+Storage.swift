package import NIOCore

extension ByteBuffer {
    /// Moves the readable bytes to storage of their own if the current storage is more than twice as large.
    ///
    /// Limits count the readable bytes, but a slice or the remainder of a buffer keeps the whole storage in memory.
    package mutating func releaseUnusedStorage() {
        guard storageCapacity > 2 * readableBytes else { return }
        self = readableBytes == 0 ? ByteBuffer() : withUnsafeReadableBytes { ByteBuffer(bytes: $0) }
    }
}
