public import Orchestra

/// The application of the streams scenario. It counts the readings per key and publishes each reading with its count,
/// exactly once.
///
/// `Benchmarks/run streams` runs it.
@main
struct StreamBenchmark: OrchestraApplication {
    static let application = Application(grains: [Tally.self])
}

/// A durable grain that counts the readings of one key. Each commit writes its state to the changelog as an Avro
/// record.
extension Tally: Grain {
    public static let type: GrainType = "tally"

    public init() { self.init(count: 0) }

    public static let handlers = Handlers<Self> {
        On(.readings) { tally, reading, turn in
            tally.count += 1
            try turn.publish(
                CountedReading(count: tally.count, payload: reading.payload), to: .countedReadings, key: turn.key)
        }
        Publishes(.countedReadings)
    }
}

extension StreamName where Event == Reading {
    static var readings: StreamName<Reading> { StreamName(topic: "readings") }
}

extension StreamName where Event == CountedReading {
    static var countedReadings: StreamName<CountedReading> { StreamName(topic: "counted-readings") }
}
