import Testing

@testable import OrchestraLocalBroker

@Suite("Compactor")
struct CompactorTests {
    /// Assigns consecutive offsets to the batches, starting at 0, and runs both compaction passes over them.
    private func compact(
        _ batches: [RecordBatch], aborted: [AbortedTransaction] = [], now: Int64 = 1_000, deleteRetention: Int64 = 500,
        horizons: [Int: Int64] = [:]
    ) -> [(action: Compactor.Action, kept: [TestRecord])] {
        var compactor = Compactor(aborted: aborted, now: now, deleteRetention: deleteRetention)
        var placed: [RecordBatch] = []
        for batch in batches {
            var batch = batch
            batch.assign(baseOffset: placed.last.map { $0.lastOffset + 1 } ?? 0)
            placed.append(batch)
            let wasIndexed = compactor.indexKeys(in: batch.bytes)
            #expect(wasIndexed)
        }
        return placed.enumerated().map { index, batch in
            let action = compactor.action(
                for: Compactor.StoredBatch(
                    rowID: Int64(index), maximumTimestamp: 0, deleteHorizon: horizons[index], bytes: batch.bytes))
            let remaining: [UInt8]? =
                switch action {
                case .keep, .setHorizon, .retire: batch.bytes
                case .replace(let bytes, _): bytes
                case .delete: nil
                }
            return (action, remaining.map { TestRecord.batches($0).flatMap(\.records) } ?? [])
        }
    }

    @Test("keeps only the newest record of each key, at its original offset")
    func newest() throws {
        let result = compact([
            .of([TestRecord("a", "1"), TestRecord("b", "1"), TestRecord("a", "2")]),
            .of([TestRecord("a", "3"), TestRecord("c", "1")]),
            .of([TestRecord("b", "2")]),
        ])
        #expect(result[0].action == .delete)
        #expect(result[1].action == .keep)
        #expect(result[2].kept == [TestRecord("b", "2", offset: 5)])
        let part = compact([.of([TestRecord("a", "1"), TestRecord("b", "1")]), .of([TestRecord("a", "2")])])
        #expect(part[0].kept == [TestRecord("b", "1", offset: 1)])
        guard case .replace(let bytes, _) = part[0].action else {
            Issue.record("The batch was not rewritten.")
            return
        }
        let header = try #require(bytes.withUnsafeBytes { RecordBatchHeader($0) })
        #expect(header.baseOffset == 0 && header.lastOffset == 1 && header.recordCount == 1)
        #expect(bytes.withUnsafeBytes { RecordBatchHeader.checksum(ofBatch: $0) } == header.checksum)
    }

    @Test("keeps a tombstone until its delete horizon")
    func tombstones() {
        let batches: [RecordBatch] = [.of([TestRecord("a", "1")]), .of([TestRecord("a", nil)])]
        let first = compact(batches)
        #expect(first[0].action == .delete)
        #expect(first[1].action == .setHorizon(1_500))
        #expect(compact(batches, now: 1_499, horizons: [1: 1_500])[1].action == .keep)
        #expect(compact(batches, now: 1_500, horizons: [1: 1_500])[1].action == .delete)
    }

    @Test("rounds that run close together share one delete horizon")
    func horizonSteps() {
        let tombstone = RecordBatch.of([TestRecord("a", nil)])
        let horizons = [1_001, 1_010, 1_020, 1_021].map { compact([tombstone], now: $0)[0].action }
        #expect(horizons == [.setHorizon(1_520), .setHorizon(1_520), .setHorizon(1_520), .setHorizon(1_540)])
    }

    @Test("keeps a compressed batch and every tombstone after it")
    func compressed() {
        let compressed = RecordBatch.of([TestRecord("a", "1")], attributes: 3)
        let result = compact([compressed, .of([TestRecord("a", nil)])], now: 2_000, horizons: [1: 1_500])
        #expect(result[0].action == .keep)
        #expect(result[1].action == .keep)
    }

    @Test("ignores and deletes aborted records, deletes commit markers, and schedules abort markers for deletion")
    func transactions() {
        let producer = ProducerIdentity(producerID: 7, epoch: 0)
        let result = compact(
            [
                .of([TestRecord("a", "committed")]),
                .of([TestRecord("a", "aborted")], producer: producer, sequence: 0, isTransactional: true),
                .marker(.abort, producer: producer, baseOffset: 0, timestamp: 0),
                .of([TestRecord("b", "committed")], producer: producer, sequence: 1, isTransactional: true),
                .marker(.commit, producer: producer, baseOffset: 0, timestamp: 0),
            ],
            aborted: [AbortedTransaction(producerID: 7, firstOffset: 1, lastOffset: 2, lastStableOffset: 3)])
        #expect(result.map(\.action) == [.keep, .delete, .setHorizon(1_500), .keep, .delete])
    }

    @Test("retires an abort marker only when its delete horizon is reached")
    func abortMarkers() {
        let marker = RecordBatch.marker(
            .abort, producer: ProducerIdentity(producerID: 7, epoch: 0), baseOffset: 0, timestamp: 0)
        #expect(compact([marker], now: 1_499, horizons: [0: 1_500])[0].action == .keep)
        #expect(compact([marker], now: 1_500, horizons: [0: 1_500])[0].action == .retire(markerOffset: 0))
    }

    @Test("deletes a compressed batch of an aborted transaction")
    func abortedCompressed() {
        let producer = ProducerIdentity(producerID: 7, epoch: 0)
        let result = compact(
            [.of([TestRecord("a", "1")], producer: producer, sequence: 0, isTransactional: true, attributes: 4)],
            aborted: [AbortedTransaction(producerID: 7, firstOffset: 0, lastOffset: 1, lastStableOffset: 2)])
        #expect(result[0].action == .delete)
    }

    @Test("keeps records that have no key")
    func withoutKey() {
        #expect(compact([.of("a"), .of("a")]).map(\.action) == [.keep, .keep])
    }

    @Test("stops indexing keys when the memory limit is reached")
    func bounded() {
        var compactor = Compactor(aborted: [], now: 0, deleteRetention: 0, maximumKeyBytes: 100)
        var indexed = 0
        while compactor.indexKeys(in: RecordBatch.of([TestRecord("key \(indexed)", "v")]).bytes) { indexed += 1 }
        #expect(indexed > 0 && indexed < 4)
        #expect(compactor.isFull)
    }
}
