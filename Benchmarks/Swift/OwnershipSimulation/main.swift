import Foundation
import OrchestraOwnershipSimulation

// Runs a range of seeds of the ownership simulation, or prints the trace of one seed. The exit status is 0 if there are
// no violations, 1 if there are violations, and 2 if no seed was given.
//
//     make run PRODUCT=ownership-sim ARGS='1 10000'
//     make ownership SEED=17
let arguments = CommandLine.arguments.dropFirst().compactMap { UInt64($0) }
guard let first = arguments.first else {
    print("Usage: ownership-sim SEED | FIRST LAST")
    exit(2)
}
let failures: Int
if arguments.count == 1 {
    let report = try await onThread { try OwnershipRun.run(seed: first) { print($0) } }
    print(report)
    failures = report.violations.isEmpty ? 0 : 1
} else {
    let start = ContinuousClock.now
    let reports = try await OwnershipRun.run(
        seeds: first...max(first, arguments[arguments.startIndex + 1]), parallel: 2)
    for report in reports where !report.violations.isEmpty {
        print("seed \(report.seed):", report.violations.joined(separator: "\n    "))
    }
    print(OwnershipRun.Report.summary(of: reports))
    failures = reports.count { !$0.violations.isEmpty }
    print("\(failures) runs with violations, \(ContinuousClock.now - start)")
}
exit(failures == 0 ? 0 : 1)
