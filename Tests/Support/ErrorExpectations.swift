package import OrchestraCore
package import Testing

/// Returns the error that `body` throws, or `nil` if it succeeds.
package func errorOf<Failure, Success>(_ body: () async throws(Failure) -> Success) async -> Failure? {
    do {
        _ = try await body()
        return nil
    } catch {
        return error
    }
}

/// Expects `body` to throw an `OrchestraError` with this code.
package func expectError(
    _ code: OrchestraError.Code, sourceLocation: SourceLocation = #_sourceLocation, _ body: () async throws -> Void
) async {
    let error = await #expect(throws: OrchestraError.self, sourceLocation: sourceLocation) { try await body() }
    #expect(error?.code == code, "\(String(describing: error))", sourceLocation: sourceLocation)
}
