import OrchestraGrains
import OrchestraKafka

/// Reads the input topics in pages that have about the size of one batch.
struct InputPages {
    private let source: any RecordSource
    private let limits: GrainLimits
    private var pageSize: Int

    init(_ source: any RecordSource, limits: GrainLimits) {
        self.source = source
        self.limits = limits
        pageSize = limits.maximumBatchRecords
    }

    mutating func next() async throws(KafkaError) -> [RecordStreamEvent] {
        let events = try await source.next(maximumRecords: pageSize)
        let bytes = events.reduce(0) { $0 + $1.size }
        // Size the next page to fit into one batch, assuming that records keep this average size.
        let average = max(bytes / max(events.count, 1), 1)
        pageSize = min(max(limits.maximumBatchBytes / average, 1), limits.maximumBatchRecords)
        return events
    }
}
