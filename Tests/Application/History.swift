import Foundation
import Synchronization

/// A log of the operations that clients observed, with one JSON object per line.
///
/// Each operation has an `invoke` event before the call. It is followed by `ok`, `fail` (the operation had no effect)
/// or `unknown` (the operation may have taken effect, or may still do so).
///
/// Times are in nanoseconds on the machine's monotonic clock, so that several files can be merged.
final class History: Sendable {
    struct Event: Encodable {
        var event: String
        var operation: String
        var time: UInt64
        var key: String?
        var function: String?
        var arguments: [Int]?
        var value: Int?
        var attempts: Int?
        var error: String?
    }

    private struct Buffer {
        var bytes = Data()
        var isClosed = false
    }

    private let file: FileHandle
    private let buffer = Mutex(Buffer())

    /// Opens the file at `path` for appending, and creates it if necessary.
    init(path: String) throws {
        let descriptor = open(path, O_WRONLY | O_CREAT | O_APPEND, 0o644)
        guard descriptor >= 0 else { throw CocoaError(.fileWriteUnknown, userInfo: [NSFilePathErrorKey: path]) }
        file = FileHandle(fileDescriptor: descriptor, closeOnDealloc: true)
    }

    static func now() -> UInt64 { DispatchTime.now().uptimeNanoseconds }

    func add(_ event: some Encodable) {
        // Encoding numbers and short strings cannot fail.
        guard let line = try? JSONEncoder().encode(event) else { return }
        buffer.withLock { buffer in
            buffer.bytes += line
            buffer.bytes.append(UInt8(ascii: "\n"))
            if buffer.bytes.count > 1 << 16 { flush(&buffer) }
        }
    }

    func close() {
        buffer.withLock { buffer in
            flush(&buffer)
            buffer.isClosed = true
        }
    }

    private func flush(_ buffer: inout Buffer) {
        guard !buffer.isClosed else { return }
        do {
            try file.write(contentsOf: buffer.bytes)
        } catch {
            // An incomplete history cannot be verified, so the run must fail.
            fatalError("Cannot write the history: \(error)")
        }
        buffer.bytes.removeAll(keepingCapacity: true)
    }
}
