internal import Foundation
internal import OrchestraCRdKafka
internal import Synchronization

/// Reads a transactional producer's current producer id from librdkafka's statistics, the only API that exposes it.
final class ProducerIDObserver: Sendable {
    /// How often librdkafka reports statistics, in milliseconds. An abort waits for one report.
    static let intervalMilliseconds = 500

    private struct Statistics: Decodable {
        struct Transactions: Decodable {
            var producerID: Int64

            enum CodingKeys: String, CodingKey { case producerID = "producer_id" }
        }

        var eos: Transactions
    }

    private struct State {
        /// Reports are large, so they are parsed only until the requested id has arrived.
        var isRequested = true
        var producerID: Int64?
    }

    private let state = Mutex(State())

    /// Handles one statistics report.
    func handleStatistics(_ json: UnsafeRawBufferPointer) {
        guard state.withLock({ $0.isRequested }),
            let id = try? JSONDecoder().decode(Statistics.self, from: Data(json)).eos.producerID, id >= 0
        else { return }
        state.withLock { $0 = State(isRequested: false, producerID: id) }
    }

    /// Returns the id that was observed last, and waits for the first report if necessary. Call it on the client's
    /// thread.
    ///
    /// - Returns: The producer id, or `nil` if none is reported in time.
    func known(_ handle: OpaquePointer) -> Int64? {
        // Counting polls instead of reading a clock keeps a paused process from timing out when it resumes.
        for _ in 0..<ProducerIDObserver.intervalMilliseconds {
            if let id = state.withLock({ $0.producerID }) { return id }
            rd_kafka_poll(handle, 10)
        }
        return nil
    }

    /// Returns the id from a report that is created after this call. Call it on the client's thread.
    ///
    /// - Returns: The producer id, or `nil` if none is reported in time.
    func current(_ handle: OpaquePointer) -> Int64? {
        // Discard the reports that are already queued.
        while rd_kafka_poll(handle, 0) > 0 {}
        state.withLock { $0 = State() }
        return known(handle)
    }
}
