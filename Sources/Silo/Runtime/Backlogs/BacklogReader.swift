import OrchestraCore
import OrchestraKafka

/// Reads the input topics a second time, for the records that backlogs had no room for.
final class BacklogReader: PartitionComponent {
    let host: PartitionHost

    init(host: PartitionHost) {
        self.host = host
    }

    /// Serves one backlog after another until the task is cancelled or a read fails.
    func run() async {
        while !Task.isCancelled {
            guard let read = partition.nextBacklogRead() else {
                await host.backlogDemand.wait()
                continue
            }
            do throws(KafkaError) {
                try await perform(read)
            } catch {
                return host.failInputs(with: error)
            }
        }
    }

    private func perform(_ start: BacklogRead) async throws(KafkaError) {
        var read = start
        let offsets = Dictionary(uniqueKeysWithValues: read.positions.map { (place(in: $0.key), $0.value) })
        let source = try await context.log.openBacklogInputs(at: offsets)
        var pages = InputPages(source, limits: partition.limits)
        do throws(KafkaError) {
            var needsMore = true
            while needsMore {
                let events = try await pages.next()
                needsMore = partition.advance(&read, with: events)
                // The backlog's offsets may have passed the records of other tenants, for which a query was waiting.
                PendingReplies(queries: partition.removeReadyQueries(committed: EmptyCollection())).send()
                host.work.notify()
                // The stream does not suspend while it has records, and the silo's other work must not wait for them.
                await Task.yield()
            }
        } catch {
            await source.close()
            throw error
        }
        await source.close()
    }
}
