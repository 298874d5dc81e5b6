import DequeModule
package import NIOCore

/// The priority with which a frame is written.
package enum FramePriority: Sendable, Hashable {
    /// Small, latency-sensitive frames, such as pings, probes and calls. They overtake bulk frames.
    case urgent
    /// Large frames that can wait, such as state synchronization and large arguments.
    case bulk
}

/// The queue of frames to write to one connection. It is a value type without I/O that groups frames into chunks.
///
/// Urgent frames are combined into one chunk. Each bulk frame is a separate chunk unless it is small. An urgent frame
/// therefore waits for at most one bulk frame, in addition to the data that the channel already holds.
package struct WriteQueue {
    /// The maximum size of a chunk of combined small frames, in bytes.
    private static let chunkLength = 64 << 10

    private var urgent = ByteBuffer()
    private var bulk = Deque<ByteBuffer>()
    private var bulkBytes = 0

    package init() {}

    /// The number of queued bytes.
    package var bytes: Int { urgent.readableBytes + bulkBytes }

    package var isEmpty: Bool { bytes == 0 }

    /// Lets `write` append urgent frames in place, without a copy.
    package mutating func appendUrgent(_ write: (inout ByteBuffer) -> Void) {
        write(&urgent)
    }

    package mutating func append(_ frame: ByteBuffer, _ priority: FramePriority) {
        switch priority {
        case .urgent:
            urgent.writeImmutableBuffer(frame)
        case .bulk:
            bulkBytes += frame.readableBytes
            if let last = bulk.last, last.readableBytes + frame.readableBytes <= WriteQueue.chunkLength {
                bulk[bulk.count - 1].writeImmutableBuffer(frame)
            } else {
                bulk.append(frame)
            }
        }
    }

    /// Removes and returns the next chunk to write, or returns `nil` if the queue is empty.
    package mutating func next() -> ByteBuffer? {
        if urgent.readableBytes > 0 {
            let chunk = urgent
            // The next chunk is likely to have a similar size.
            urgent = ByteBufferAllocator().buffer(capacity: min(chunk.readableBytes, WriteQueue.chunkLength))
            return chunk
        }
        guard let chunk = bulk.popFirst() else { return nil }
        bulkBytes -= chunk.readableBytes
        return chunk
    }
}
