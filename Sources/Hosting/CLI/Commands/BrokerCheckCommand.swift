import ArgumentParser
import OrchestraCore
import OrchestraNode

#if LocalBroker
    import OrchestraLocalBroker
#endif

/// `orchestra broker check`: verifies the local broker's data while the broker is stopped.
struct BrokerCheckCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "check",
        abstract: "Verify the local broker's data directory while the broker is stopped.",
        discussion: """
            Checks the database file, the order, checksums and counts of all record batches, and the consumer group
            offsets. Also compares the stored producer and transaction state with the logs. Changes nothing. The exit
            status is 1 if a problem is found.

              \(commandName) broker check --data-dir .orchestra
            """)

    /// The maximum number of problems to print. Further problems are only counted.
    private static let printedProblems = 50

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions

    func run() throws {
        #if LocalBroker
            let configuration = try options.load()
            let directory = DataDirectory(path: configuration[ConfigurationKeys.dataDirectory]).brokerDirectory
            let report = try BrokerCheck.run(directory: directory)
            let counts = report.counts
            Console.print(
                """
                \(directory): \(counts.topics) topics with \(counts.partitions) partitions, \(counts.batches) batches \
                (\(counts.records) records, \(counts.bytes) bytes), \(counts.transactionalIDs) transactional IDs \
                (\(counts.openTransactions) open), \(counts.groups) groups with \(counts.groupOffsets) offsets
                """)
            for note in report.notes { Console.print("note: \(note)") }
            for problem in report.problems.prefix(Self.printedProblems) {
                Console.printError("error: \(problem)")
                Console.printError("  → \(problem.nextStep)")
            }
            guard report.isConsistent else {
                let rest = report.problemCount - Self.printedProblems
                Console.printError(
                    rest > 0
                        ? "\(report.problemCount) problems; \(rest) are not shown" : "\(report.problemCount) problems")
                throw CommandFailure()
            }
            Console.print("No problems found.")
        #else
            throw OrchestraError.localBrokerIsNotBuilt
        #endif
    }
}
