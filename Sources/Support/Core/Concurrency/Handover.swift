/// Passes values from several tasks to one consumer, and lets each task wait until its value has been handled.
///
/// A slow consumer then slows the producers down, and no queue grows.
package struct Handover<Value: Sendable>: Sendable {
    package struct Item: Sendable {
        package let value: Value
        fileprivate let handled: OneShot<Void>?

        /// Lets the task that has sent the value continue.
        package func markHandled() { handled?.resolve(()) }
    }

    /// The values in the order in which they were sent. The consumer must cancel the producers if it stops early.
    package let items: AsyncThrowingStream<Item, any Error>
    private let continuation: AsyncThrowingStream<Item, any Error>.Continuation

    package init() {
        let stream = AsyncThrowingStream.makeStream(of: Item.self)
        items = stream.stream
        continuation = stream.continuation
    }

    /// Sends a value, and waits until it has been handled or the task is cancelled.
    ///
    /// A cancelled task still delivers its value. After ``finish(throwing:)``, only cancellation ends the wait.
    package func send(_ value: Value) async {
        let handled = OneShot<Void>()
        continuation.yield(Item(value: value, handled: handled))
        await handled.value(ifCancelled: ())
    }

    /// Sends a value without waiting. The caller must limit the memory of such values in another way.
    package func enqueue(_ value: Value) { continuation.yield(Item(value: value, handled: nil)) }

    /// Ends the sequence after the values that have been sent.
    package func finish(throwing error: (any Error)? = nil) { continuation.finish(throwing: error) }
}
