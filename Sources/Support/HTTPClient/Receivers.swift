import OrchestraCore
import Synchronization

/// The destination of a transfer's response. The client's thread calls the methods in order, and calls `finish` exactly
/// once, last.
protocol ResponseReceiver: AnyObject, Sendable {
    func receive(head: HTTPResponseHead)
    /// Handles a chunk of the body and returns how the transfer should proceed.
    func receive(body: UnsafeRawBufferPointer) -> BodyDirective
    func finish(_ error: HTTPError?)
}

enum BodyDirective {
    case accepted
    /// The chunk was not accepted. libcurl delivers it again after the reader has caught up.
    case pause
    /// Fail the request with this error.
    case fail(HTTPError)
}

/// Collects a complete response, up to a size limit.
final class ResponseCollector: ResponseReceiver {
    private struct State {
        var head: HTTPResponseHead?
        var body: [UInt8] = []
    }

    let response = OneShot<Result<HTTPResponse, HTTPError>>()
    private let maximumSize: Int
    private let state = Mutex(State())

    init(maximumSize: Int) { self.maximumSize = maximumSize }

    func receive(head: HTTPResponseHead) {
        state.withLock { $0.head = head }
    }

    func receive(body: UnsafeRawBufferPointer) -> BodyDirective {
        state.withLock { state in
            guard body.count <= maximumSize - state.body.count else {
                return .fail(HTTPError(.tooLarge, "the response is larger than \(maximumSize) bytes"))
            }
            state.body.append(contentsOf: body)
            return .accepted
        }
    }

    func finish(_ error: HTTPError?) {
        let state = state.withLock { $0 }
        if let head = state.head, error == nil {
            response.resolve(.success(HTTPResponse(head: head, body: state.body)))
        } else {
            response.resolve(.failure(error ?? HTTPError(.emptyReply, "the server sent no response")))
        }
    }
}

/// A bounded buffer for the unread part of a streamed body.
final class StreamBuffer: ResponseReceiver {
    /// The result of one read, and whether the paused transfer can now resume.
    struct ReadResult: Sendable {
        var result: Result<[UInt8]?, HTTPError>
        var resumeSender = false
    }

    private struct State {
        var reader: CheckedContinuation<ReadResult, Never>?
        var bytes: [UInt8] = []
        var isPaused = false
        /// The outcome of the transfer after it has finished. It is `.success` if the body is complete.
        var end: Result<Void, HTTPError>?
    }

    let head = OneShot<Result<HTTPResponseHead, HTTPError>>()
    private let capacity: Int
    private let state = Mutex(State())

    init(capacity: Int) { self.capacity = max(capacity, 1) }

    func receive(head: HTTPResponseHead) { self.head.resolve(.success(head)) }

    func receive(body: UnsafeRawBufferPointer) -> BodyDirective {
        guard !body.isEmpty else { return .accepted }
        let (reader, directive) = state.withLock {
            state -> (CheckedContinuation<ReadResult, Never>?, BodyDirective) in
            if let reader = state.reader.take() { return (reader, .accepted) }
            guard state.bytes.count < capacity else {
                state.isPaused = true
                return (nil, .pause)
            }
            state.bytes.append(contentsOf: body)
            return (nil, .accepted)
        }
        reader?.resume(returning: ReadResult(result: .success(Array(body))))
        return directive
    }

    func finish(_ error: HTTPError?) {
        let reader = state.withLock { state in
            state.end = error.map { .failure($0) } ?? .success(())
            return state.reader.take()
        }
        // This has no effect if the head has already arrived.
        head.resolve(.failure(error ?? HTTPError(.emptyReply, "the server sent no response")))
        reader?.resume(returning: ReadResult(result: error.map { .failure($0) } ?? .success(nil)))
    }

    /// Resumes `continuation` with the buffered bytes, or with the next chunk if the buffer is empty.
    func read(_ continuation: CheckedContinuation<ReadResult, Never>) {
        let chunk = state.withLock { state -> ReadResult? in
            if !state.bytes.isEmpty {
                let bytes = state.bytes
                state.bytes = []
                let wasPaused = state.isPaused
                state.isPaused = false
                return ReadResult(result: .success(bytes), resumeSender: wasPaused)
            }
            if let end = state.end { return ReadResult(result: end.map { nil }) }
            guard state.reader == nil else {
                return ReadResult(result: .failure(HTTPError(.other, "two tasks are reading the body concurrently")))
            }
            state.reader = continuation
            return nil
        }
        if let chunk { continuation.resume(returning: chunk) }
    }
}
