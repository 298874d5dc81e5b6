import Foundation
import OrchestraMembership
import OrchestraSimulation

/// Prints the failure detection speed and accuracy of simulated clusters with 10 to 10,000 nodes.
///
///     membership-sim                  Prints the full table, which takes several minutes.
///     membership-sim 100 1000         Prints the table for 100 and 1,000 nodes.
///     membership-sim crash 1000 10    Runs one experiment (crash, join, impair or part) with 1,000 nodes and 10 seeds.
///     membership-sim bootstrap 2000   Starts 2,000 nodes within one second.
///     membership-sim faults 1 10000   Injects random faults for seeds 1 to 10,000 and checks the invariants.
///                                     Exits with status 1 if an invariant is violated.
@main
struct MembershipSimulation {
    static func main() async {
        let arguments = CommandLine.arguments.dropFirst()
        let numbers = arguments.compactMap { Int($0) }
        if arguments.first == "faults" { return await faults(numbers.map { UInt64($0) }) }
        print("| nodes | measure | median | p99 | seeds |")
        print("|---|---|---|---|---|")
        let seeds = numbers.dropFirst().first.map { UInt64($0) }
        switch arguments.first {
        case "crash": crashes(numbers.first ?? 1000, seeds: seeds ?? 10)
        case "join": joins(numbers.first ?? 1000, seeds: seeds ?? 5)
        case "bootstrap": bootstrap(numbers.first ?? 2000, seeds: seeds ?? 3)
        case "part": partitions(numbers.first ?? 25, seeds: seeds ?? 10)
        case "impair": impairments(numbers.first ?? 1000, seeds: seeds ?? 2)
        default:
            for nodes in numbers.isEmpty ? [10, 100, 1_000, 10_000] : numbers { table(nodes) }
            if numbers.isEmpty { bootstrap(2_000, seeds: 3) }
        }
    }

    private static func printRow(
        nodes: Int, measure: String, samples numbers: Samples, seeds: UInt64, unit: String, decimals: Int = 2
    ) {
        let median = text(numbers.quantile(0.5), decimals: decimals)
        let tail = text(numbers.quantile(0.99), decimals: decimals)
        print("| \(nodes) | \(measure) | \(median) \(unit) | \(tail) \(unit) | \(seeds) |")
    }

    private static func table(_ nodes: Int) {
        let seeds: UInt64 = nodes >= 10_000 ? 3 : nodes >= 1_000 ? 10 : 100
        crashes(nodes, seeds: seeds)
        joins(nodes, seeds: max(2, seeds / 4))
        impairments(nodes, seeds: max(1, seeds / 10))
    }

    private static func crashes(_ nodes: Int, seeds: UInt64) {
        for silent in [true, false] {
            let kind = silent ? "silent crash" : "crash with closed port"
            crashes(nodes, count: 1, silent: silent, kind: kind, seeds: seeds)
            guard nodes >= 100 else { continue }
            crashes(nodes, count: 10, silent: silent, kind: "\(kind) of 10 nodes", seeds: max(2, seeds / 4))
        }
    }

    private static func joins(_ nodes: Int, seeds: UInt64) {
        var times = Samples()
        for seed in 1...seeds { times.add(JoinExperiment.join(nodeCount: nodes, seed: seed)) }
        printRow(nodes: nodes, measure: "join: time to reach 99.99% of nodes", samples: times, seeds: seeds, unit: "s")
    }

    private static func partitions(_ nodes: Int, seeds: UInt64) {
        var splitTime = Samples()
        var healed = Samples()
        for seed in 1...seeds {
            let outcome = PartitionExperiment.run(nodeCount: nodes, seed: seed)
            splitTime.add(outcome.splitTime)
            healed.add(outcome.healed)
        }
        printRow(
            nodes: nodes, measure: "120 s partition: time until each half converges", samples: splitTime, seeds: seeds,
            unit: "s")
        printRow(
            nodes: nodes, measure: "120 s partition: time to converge after healing", samples: healed, seeds: seeds,
            unit: "s")
    }

    private static func impairments(_ nodes: Int, seeds: UInt64) {
        for impairment in ImpairmentExperiment.Impairment.allCases { impair(nodes, impairment, seeds: seeds) }
    }

    private static func crashes(_ nodes: Int, count: Int, silent: Bool, kind: String, seeds: UInt64) {
        var all = Samples()
        var views = Samples()
        var peak = Samples()
        var wrong = 0
        for seed in 1...seeds {
            let outcome = CrashExperiment.run(nodeCount: nodes, crashes: count, silent: silent, seed: seed)
            all.add(outcome.all)
            views.add(Double(outcome.viewChanges))
            peak.add(Double(outcome.peakBytesPerSecond) / 1000)
            wrong += outcome.falseDeaths
        }
        printRow(nodes: nodes, measure: "\(kind): time until detected by all", samples: all, seeds: seeds, unit: "s")
        printRow(nodes: nodes, measure: "\(kind): view changes", samples: views, seeds: seeds, unit: "", decimals: 0)
        printRow(nodes: nodes, measure: "\(kind): peak sent per second", samples: peak, seeds: seeds, unit: "KB")
        if wrong > 0 { print("| \(nodes) | \(kind): healthy members evicted | \(wrong) | | \(seeds) |") }
    }

    private static func impair(_ nodes: Int, _ impairment: ImpairmentExperiment.Impairment, seeds: UInt64) {
        let seconds: Int64 = nodes >= 10_000 ? 30 : nodes >= 1_000 ? 60 : 120
        var sent = Samples()
        var received = Samples()
        var peak = Samples()
        var healthy = 0
        var impaired = 0
        var views = 0
        for seed in 1...seeds {
            let outcome = ImpairmentExperiment.run(impairment, nodeCount: nodes, seconds: seconds, seed: seed)
            sent.add(outcome.meanSent / 1000)
            received.add(outcome.meanReceived / 1000)
            peak.add(Double(outcome.peakSent) / 1000)
            healthy += outcome.healthyEvicted
            for mistake in outcome.falseEvictions { print("seed \(seed), \(impairment.rawValue), \(mistake)") }
            impaired += outcome.impairedEvictions
            views = max(views, outcome.viewChanges)
        }
        let name = "impaired: \(impairment.rawValue)"
        print(
            "| \(nodes) | \(name): \(healthy) healthy and \(impaired) impaired evictions, up to \(views) views "
                + "in \(seconds) s | | | \(seeds) |")
        printRow(nodes: nodes, measure: "\(name): mean sent per second", samples: sent, seeds: seeds, unit: "KB")
        printRow(
            nodes: nodes, measure: "\(name): mean received per second", samples: received, seeds: seeds, unit: "KB")
        printRow(nodes: nodes, measure: "\(name): peak sent per second", samples: peak, seeds: seeds, unit: "KB")
    }

    private static func bootstrap(_ nodes: Int, seeds: UInt64) {
        var times = Samples()
        for seed in 1...seeds { times.add(JoinExperiment.bootstrap(nodeCount: nodes, seed: seed)) }
        printRow(nodes: nodes, measure: "bootstrap: time to converge", samples: times, seeds: seeds, unit: "s")
    }

    private static func faults(_ bounds: [UInt64]) async {
        let first = bounds.first ?? 1
        let last = max(first, bounds.dropFirst().first ?? first)
        let reports =
            first == last
            ? [FaultRun.run(seed: first) { print($0) }] : await FaultRun.run(seeds: first...last, parallel: 2)
        var healing = Samples()
        var failures = 0
        for report in reports {
            healing.add(Double(report.healing) / 1_000_000)
            guard !report.violations.isEmpty else { continue }
            failures += 1
            print("seed \(report.seed): \(report.violations.joined(separator: "; "))")
        }
        print(
            "\(last - first + 1) seeds, \(failures) with violations; agreement after healing: median "
                + "\(text(healing.quantile(0.5))) s, p99 \(text(healing.quantile(0.99))) s, "
                + "max \(text(healing.largest)) s")
        if failures > 0 { exit(1) }
    }
}
