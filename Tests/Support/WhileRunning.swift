package import ServiceLifecycle

/// Runs a service until `body` returns, and then cancels it without a graceful shutdown.
package func whileRunning<Value>(_ service: any Service, _ body: () async throws -> Value) async throws -> Value {
    let task = Task { try await service.run() }
    let result: Result<Value, any Error>
    do { result = .success(try await body()) } catch { result = .failure(error) }
    task.cancel()
    _ = await task.result
    return try result.get()
}
