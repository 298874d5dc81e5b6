import OrchestraCore
import OrchestraGrains

extension Payload {
    /// The approximate size of the value in memory when it has been decoded, in bytes.
    var decodedSize: Int { JSONMeasurement.decodedSize(ofText: text) }
}

extension StepCompletion {
    /// The approximate size in memory of everything that a function can decode from this result, in bytes.
    var decodedSize: Int {
        let texts = [value?.text, privateValue, failure?.message] + (work?.functions.map(\.output) ?? [])
        return texts.reduce(0) { $0 + JSONMeasurement.decodedSize(ofText: $1 ?? "") }
    }
}

extension BlobMemoryBudget.Account {
    /// The size up to which a decoded value does not count, in bytes. The number of cached runs limits such values.
    private static let negligibleSize = 16 << 10

    /// Counts the memory that a run needs for a decoded value.
    ///
    /// - Parameters:
    ///   - value: The value that is about to be decoded.
    ///   - counted: The number of its bytes that the account has already counted.
    /// - Throws: ``OrchestraError`` with `memoryExhausted` if other accounts must close first, or with
    ///   `tooLarge` if the account would exceed its limit.
    func reserveForDecoding(_ value: Payload, counted: Int = 0) throws(OrchestraError) {
        let size = value.decodedSize - counted
        guard size > BlobMemoryBudget.Account.negligibleSize, try !reserveIfAvailable(size) else { return }
        throw SiloBlobs.memoryExhaustedError
    }
}
