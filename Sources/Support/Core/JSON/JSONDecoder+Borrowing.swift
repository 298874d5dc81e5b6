#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

extension JSONDecoder {
    /// Calls `body` with the `Decoder` that Foundation would pass to `init(from:)`.
    func withDecoder<Result>(
        of text: Data, _ body: @escaping (any Decoder) throws -> Result
    ) throws -> Result {
        try decode(Borrower<Result>.self, from: text, configuration: body).result
    }
}

private struct Borrower<Result>: DecodableWithConfiguration {
    let result: Result

    init(from decoder: any Decoder, configuration body: (any Decoder) throws -> Result) throws {
        result = try body(decoder)
    }
}
