import OrchestraCLZ4
package import OrchestraCore

/// Compresses and decompresses raw LZ4 blocks.
///
/// A block has no frame header or checksum, so the caller must store the uncompressed size.
package enum LZ4 {
    /// The largest block that can be compressed, in bytes (about 2 GiB).
    package static let maximumSize = Int(LZ4_MAX_INPUT_SIZE)

    /// Compresses bytes into one LZ4 block.
    ///
    /// - Parameter bytes: The data to compress. It must not exceed ``maximumSize``.
    /// - Returns: The block, which can be slightly larger than `bytes` if the data is incompressible.
    package static func compress(_ bytes: Bytes) -> Bytes {
        precondition(bytes.count <= maximumSize, "\(bytes.count) bytes exceed the maximum size of an LZ4 block.")
        let bound = Int(LZ4_compressBound(Int32(bytes.count)))
        return [UInt8](unsafeUninitializedCapacity: bound) { target, count in
            bytes.withUnsafeBytes { source in
                let written = LZ4_compress_default(
                    source.baseAddress?.assumingMemoryBound(to: CChar.self),
                    UnsafeMutableRawPointer(target.baseAddress!)
                        .assumingMemoryBound(to: CChar.self), Int32(bytes.count), Int32(bound))
                precondition(written > 0, "LZ4 failed to compress \(bytes.count) bytes into a \(bound)-byte buffer.")
                count = Int(written)
            }
        }[...]
    }

    /// Decompresses one LZ4 block.
    ///
    /// - Parameters:
    ///   - bytes: The block.
    ///   - size: The uncompressed size, in bytes.
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the block is corrupt or decompresses to a different size.
    package static func decompress(_ bytes: Bytes, size: Int) throws(OrchestraError) -> Bytes {
        // One compressed byte expands to at most 255 bytes, so reject a larger size before allocating memory.
        guard size >= 0, size <= maximumSize, bytes.count <= maximumSize, size <= bytes.count * 255 else {
            throw OrchestraError(
                .invalidArgument, "An LZ4 block of \(bytes.count) bytes cannot decompress to \(size) bytes.")
        }
        var result: Int32 = -1
        let output = [UInt8](unsafeUninitializedCapacity: max(size, 1)) { target, count in
            bytes.withUnsafeBytes { source in
                result = LZ4_decompress_safe(
                    source.baseAddress?.assumingMemoryBound(to: CChar.self),
                    UnsafeMutableRawPointer(target.baseAddress!)
                        .assumingMemoryBound(to: CChar.self), Int32(bytes.count), Int32(size))
            }
            count = result < 0 ? 0 : Int(result)
        }
        guard Int(result) == size else {
            throw OrchestraError(
                .invalidArgument,
                result < 0
                    ? "An LZ4 block of \(bytes.count) bytes is corrupt."
                    : "An LZ4 block decompressed to \(result) bytes, but its recorded size is \(size) bytes.")
        }
        return output[...]
    }
}

extension LZ4 {
    /// Compresses bytes into a buffer that the caller provides.
    ///
    /// - Returns: The length of the block, or `nil` if it does not fit in `target`.
    package static func compress(_ source: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer) -> Int? {
        guard source.count <= maximumSize, target.count <= maximumSize else { return nil }
        let written = LZ4_compress_default(
            source.baseAddress?.assumingMemoryBound(to: CChar.self),
            target.baseAddress?.assumingMemoryBound(to: CChar.self), Int32(source.count), Int32(target.count))
        return written > 0 ? Int(written) : nil
    }

    /// Decompresses one block into a buffer that the caller provides.
    ///
    /// - Returns: The number of decompressed bytes, or `nil` if the block is corrupt or does not fit in `target`.
    package static func decompress(
        _ source: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer
    ) -> Int? {
        guard source.count <= maximumSize, target.count <= maximumSize, target.count > 0 else { return nil }
        let written = LZ4_decompress_safe(
            source.baseAddress?.assumingMemoryBound(to: CChar.self),
            target.baseAddress?.assumingMemoryBound(to: CChar.self), Int32(source.count), Int32(target.count))
        return written >= 0 ? Int(written) : nil
    }
}
