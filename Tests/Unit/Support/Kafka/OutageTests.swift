import Logging
import OrchestraCore
import OrchestraTestSupport
import Synchronization
import Testing

@testable import OrchestraKafka

@Suite struct OutageStateTests {
    private let start = ContinuousClock.now

    private func at(_ seconds: Double) -> ContinuousClock.Instant { start + .seconds(seconds) }

    private let probe = OutageState.Verdict(isExplained: true, startsProbe: true)
    private let explained = OutageState.Verdict(isExplained: true, startsProbe: false)

    @Test func reportsStartAndEndOfOutageOnce() {
        var outage = OutageState()
        #expect(outage.failed(at: at(0)) == probe)
        #expect(outage.failed(at: at(0.1)) == explained)
        #expect(outage.probeFailed(at: at(1)) == false)
        #expect(outage.probeFailed(at: at(2.5)) == true)
        #expect(outage.probeFailed(at: at(3)) == false, "The outage was already reported.")
        #expect(outage.failed(at: at(30)) == explained)
        #expect(outage.probeSucceeded(at: at(60)) == .seconds(60))
        #expect(outage.failed(at: at(70)).isExplained, "This request may have started during the outage.")
        #expect(outage.probeSucceeded(at: at(70.1)) == nil)
        #expect(!outage.failed(at: at(80)).isExplained)
    }

    /// This happens when one of several brokers is down, or when a listener is unreachable from this machine.
    @Test func reportsFailuresWhileKafkaIsReachable() {
        var outage = OutageState()
        #expect(outage.failed(at: at(0)) == probe)
        #expect(outage.probeSucceeded(at: at(0.1)) == nil)
        #expect(outage.failed(at: at(0.2)) == explained, "This failure belongs to the same brief interruption.")
        for second in stride(from: 3.0, to: 60, by: 2) {
            #expect(outage.failed(at: at(second)) == OutageState.Verdict(isExplained: false, startsProbe: true))
            #expect(outage.probeSucceeded(at: at(second + 0.1)) == nil)
        }
    }

    @Test func detectsOutageSoonAfterBriefInterruption() {
        var outage = OutageState()
        #expect(outage.failed(at: at(0)) == probe)
        #expect(outage.probeSucceeded(at: at(0.1)) == nil)
        #expect(outage.failed(at: at(10)).startsProbe)
        #expect(outage.probeFailed(at: at(12)) == true)
        #expect(outage.failed(at: at(13)) == explained)
    }
}

@Suite(.serialized, .timeLimit(.minutes(5))) struct OutageMonitorTests {
    /// Captures log messages.
    private final class Lines: Sendable {
        private let lines = Mutex<[String]>([])

        var all: [String] { lines.withLock { $0 } }
        var logger: Logger { Logger(label: "test") { _ in Handler(lines: self) } }

        func clear() { lines.withLock { $0 = [] } }
        func contain(_ part: String) -> Bool { all.contains { $0.contains(part) } }

        private struct Handler: LogHandler {
            let lines: Lines
            var logLevel = Logger.Level.info
            var metadata: Logger.Metadata = [:]

            subscript(metadataKey key: String) -> Logger.Metadata.Value? {
                get { metadata[key] }
                set { metadata[key] = newValue }
            }

            func log(event: LogEvent) { lines.lines.withLock { $0.append("\(event.level): \(event.message)") } }
        }
    }

    /// Uses every type of client, some idle and some busy.
    @Test func brokerOutageLogsExactlyTwoMessages() async throws {
        let lines = Lines()
        let logger = lines.logger
        try await TestBroker.with { broker in
            let kafka = await broker.configuration()
            // The shared outage monitor uses the logger of the first client.
            let admin = try Admin(kafka, logger: logger)
            try await admin.create([TopicSpecification(name: "t", partitions: 1)], timeout: .seconds(10))
            let producer = try Producer(kafka, logger: logger)
            let transactions = try TransactionalProducer(
                kafka, transactionalID: "x", transactionTimeout: .seconds(2), logger: logger)
            let reader = try PartitionConsumer(kafka, isolation: .readCommitted, logger: logger)
            let member = try GroupConsumer(kafka, groupID: "g", topics: ["t"], logger: logger)
            _ = try await producer.send(.text("x", to: "t"))
            try await transactions.initialize(timeout: .seconds(10))
            let stream = try await reader.open([TopicPartition(topic: "t", partition: 0): .beginning])
            _ = try await member.next(maximumRecords: 1)
            lines.clear()
            try await broker.stop()
            let failure = await #expect(throws: KafkaError.self) {
                try await transactions.commit([.text("y", to: "t")])
            }
            #expect(failure?.isAlreadyLogged == true)
            try await eventually("the outage is logged") { lines.contain("cannot be reached") }
            try await broker.start()
            try await eventually("the recovery is logged") { lines.contain("reachable again") }
            _ = try await producer.send(.text("z", to: "t"))
            #expect(lines.all.count == 2, "\(lines.all)")
            await admin.close()
            await stream.close()
            await reader.close()
            await member.close()
            await transactions.close()
            await producer.close(timeout: .seconds(5))
        }
    }
}
