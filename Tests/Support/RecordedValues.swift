import Synchronization

/// Records values from concurrent tasks.
final class RecordedValues<Value: Sendable>: Sendable {
    private let storage = Mutex<[Value]>([])

    var all: [Value] { storage.withLock { $0 } }

    func append(_ value: Value) { storage.withLock { $0.append(value) } }
}
