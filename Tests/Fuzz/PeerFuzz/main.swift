// A seeded fuzzer for all code that parses input from other nodes or from unauthenticated peers. It covers the frame
// splitter, the frame bodies, the handshake, the membership codec, and a member that processes the decoded messages.
//
//     peer-fuzz [--seed S] [--count N] [--from INDEX]
//
// The fuzzer runs N cases (default 1,000,000). Each case tests a stream of frames and a message. One case in four also
// tests a handshake, and one in eight delivers three messages to a member. A quarter of the inputs are random bytes,
// and the rest are mutations of valid input. Each case depends only on the seed and its index. If a case traps, the
// fuzzer prints the index, and `--seed S --from INDEX --count 1` reproduces it.
//
// The address space of the process can grow by only 64 MB. Allocating a buffer with a huge size declared in the input
// therefore traps too, even if the buffer is never used.

import Foundation
import OrchestraCore
import OrchestraFuzzSupport
import OrchestraMembership

let arguments = FuzzArguments(CommandLine.arguments)
CrashReport.install()
let began = Date()
do {
    var frames = FrameFuzzer()
    var messages = MessageFuzzer()
    var handshakes = try HandshakeFuzzer()
    let isLimited = MemoryBound.limitGrowth(megabytes: 64)
    for index in arguments.indexes {
        CrashReport.current = index
        var random = SeededGenerator(seed: arguments.seed(of: index))
        try frames.run(&random)
        try messages.run(&random)
        if index % 4 == 0 { try handshakes.run(&random) }
    }
    try Coverage.check(frames: frames, messages: messages, handshakes: handshakes, cases: Int(arguments.count))
    print(
        "peer-fuzz: Ran \(arguments.count) cases with seed \(arguments.seed) "
            + "in \(Int(Date().timeIntervalSince(began))) s. "
            + "Accepted \(frames.frames) frames, \(frames.bodies) bodies, \(messages.accepted) messages with "
            + "\(messages.replies) replies, and \(handshakes.acceptedHellos) hellos. Rejected \(frames.rejections) "
            + "streams. \(isLimited ? "" : "No memory limit was set. ")Peak memory: \(MemoryBound.peakMegabytes) MB.")
} catch {
    print("peer-fuzz: Case \(CrashReport.current) with seed \(arguments.seed) failed: \(error)")
    exit(1)
}

/// Verifies that enough inputs were accepted and rejected. Otherwise, the run would test little beyond the first check.
enum Coverage {
    static func check(
        frames: FrameFuzzer, messages: MessageFuzzer, handshakes: HandshakeFuzzer, cases: Int
    ) throws {
        guard cases >= 1000 else { return }
        for (label, count, share) in [
            ("frames", frames.frames, 2), ("bodies", frames.bodies, 5), ("rejected streams", frames.rejections, 5),
            ("messages", messages.accepted, 5), ("replies", messages.replies, 20),
            ("hellos", handshakes.acceptedHellos, 20),
        ] where count < cases / share {
            throw FuzzFailure("Coverage is too low: only \(count) \(label) in \(cases) cases.")
        }
    }
}
