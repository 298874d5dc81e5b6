/// Counts a model's response against a worker's memory while the response arrives.
///
/// The closure is wrapped in a struct for the same reason as that of ``RateLimitObserver``.
package struct ResponseMemory: Sendable {
    /// The cause of the error for a response that was dropped. Unlike a request that was not sent, it costs money.
    struct Dropped: Error {}

    /// The counter of the current request, or `nil` if its response does not count.
    @TaskLocal static var current: ResponseMemory?

    /// The size up to which a response does not count, in bytes.
    static let allowance = 32 << 10

    /// Waits for room for a response that exceeds the allowance by a number of bytes. Returns `false` if it gives up.
    let waitForRoom: @Sendable (_ excess: Int) async throws -> Bool

    package init(waitForRoom: @escaping @Sendable (_ excess: Int) async throws -> Bool) {
        self.waitForRoom = waitForRoom
    }

    /// Sends a request whose response counts in `memory`.
    package static func use(
        _ memory: ResponseMemory?, for send: () async throws(ModelError) -> ChatResponse
    ) async throws(ModelError) -> ChatResponse {
        let result: Result<ChatResponse, ModelError> = await $current.withValue(memory) {
            do throws(ModelError) { return .success(try await send()) } catch { return .failure(error) }
        }
        return try result.get()
    }
}
