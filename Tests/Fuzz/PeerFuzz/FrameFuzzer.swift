import NIOCore
import OrchestraCore
import OrchestraFuzzSupport
import OrchestraMembership
import OrchestraTransport

/// Fuzzes the frame splitter and the decoder of each frame kind with a byte stream that arrives in random chunks.
struct FrameFuzzer {
    /// Counters for accepted frames, accepted bodies and rejected streams. A useful run has both accepted and rejected
    /// input.
    private(set) var frames = 0
    private(set) var bodies = 0
    private(set) var rejections = 0

    mutating func run(_ random: inout SeededGenerator) throws {
        let limit = [1024, 4096, 1 << 20][random.below(3)]
        var splitter = FrameSplitter(maximumLength: limit, acceptsCompressed: random.below(4) > 0)
        var rest = stream(&random)[...]
        do {
            while !rest.isEmpty {
                let piece = rest.prefix(1 + random.below(random.below(2) == 0 ? rest.count : 16))
                rest = rest.dropFirst(piece.count)
                splitter.append(ByteBuffer(bytes: piece))
                while let frame = try splitter.next() { try checkFrame(frame, limit: limit) }
                guard splitter.unfinishedBytes < limit + 4 else {
                    throw FuzzFailure("\(splitter.unfinishedBytes) bytes are buffered, but the limit is \(limit).")
                }
            }
        } catch is WireError {
            rejections += 1
        }
    }

    private mutating func checkFrame(_ frame: Frame, limit: Int) throws {
        guard frame.body.readableBytes <= limit else {
            throw FuzzFailure("A frame body has \(frame.body.readableBytes) bytes, but the limit is \(limit).")
        }
        frames += 1
        bodies += FrameFuzzer.isDecodable(frame) ? 1 : 0
    }

    private func stream(_ random: inout SeededGenerator) -> [UInt8] {
        if random.below(4) == 0 { return noise(&random) }
        var bytes: [UInt8] = []
        for _ in 0...random.below(3) { bytes += Samples.frames[random.below(Samples.frames.count)] }
        for _ in 0...random.below(4) { random.mutate(&bytes) }
        return bytes
    }

    /// Returns random bytes. Half of the results start with a valid header, so that they get past the header check.
    private func noise(_ random: inout SeededGenerator) -> [UInt8] {
        let body = random.bytes(upTo: 64)
        guard random.below(2) == 0 else { return body }
        let length = UInt8(body.count + Frame.lengthOverhead)
        return [0, 0, 0, length, Frame.version, UInt8(random.below(14)), UInt8(random.below(2))] + body
    }

    /// Returns whether the decoder for the frame's kind accepts the frame.
    private static func isDecodable(_ frame: Frame) -> Bool {
        switch frame.kind {
        case .hello: (try? Hello(from: frame)) != nil
        case .refusal: (try? Refusal(from: frame)) != nil
        case .request: (try? CallCodec.readRequest(frame)) != nil
        case .reply: (try? CallCodec.readReply(frame)) != nil
        case .error: (try? CallCodec.readError(frame)) != nil
        case .cancel: (try? CallCodec.readCancel(frame)) != nil
        case .message: frame.body.withUnsafeReadableBytes { (try? MessageCodec.decode($0)) != nil }
        case .goAway, .ping, .pong, .proof, .welcome: true
        }
    }
}
