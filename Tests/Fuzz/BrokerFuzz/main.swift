// A seeded fuzzer for the local broker's request decoders, its record batch validation, and a running broker.
//
//     broker-fuzz [--seed S] [--count N] [--from INDEX]
//
// The fuzzer runs N cases (default 1,000,000). Of every 100 cases, 75 decode requests, 24 validate record batches, and
// one sends requests to a running broker over a socket. That broker holds one record, which the requests must not
// affect. Each case depends only on the seed and its index. If a case traps, the fuzzer prints the index, and `--seed S
// --from INDEX --count 1` reproduces it.
//
// The fuzzer uses internal declarations, so it requires a debug build. To enable the address sanitizer, run
// `make fuzz`.

#if !canImport(Glibc)
    print("broker-fuzz: This fuzzer runs only on Linux.")
#elseif DEBUG
    import Foundation
    import OrchestraFuzzSupport
    import OrchestraCore

    let arguments = FuzzArguments(CommandLine.arguments)
    CrashReport.install()
    let began = Date()
    do {
        let requests = RequestFuzzer()
        let batches = BatchFuzzer()
        let live = try await LiveFuzzer()
        var accepted = FuzzTally()
        for index in arguments.indexes {
            CrashReport.current = index
            var random = SeededGenerator(seed: arguments.seed(of: index))
            switch index % 100 {
            case 0..<75: accepted.requests += try requests.run(&random) ? 1 : 0
            case 75..<99: accepted.batches += try batches.run(&random) ? 1 : 0
            default: try await live.run(&random)
            }
        }
        try await live.finish()
        try MemoryBound.check(megabytes: 1024)
        let seconds = Date().timeIntervalSince(began)
        print(
            "broker-fuzz: Ran \(arguments.count) cases with seed \(arguments.seed) in \(Int(seconds)) s. Accepted "
                + "\(accepted.requests) requests and \(accepted.batches) batches. "
                + "Peak memory: \(MemoryBound.peakMegabytes) MB.")
    } catch {
        print("broker-fuzz: Case \(CrashReport.current) with seed \(arguments.seed) failed: \(error)")
        exit(1)
    }
#else
    print("broker-fuzz: This fuzzer needs internal declarations. Build it without -c release.")
#endif
