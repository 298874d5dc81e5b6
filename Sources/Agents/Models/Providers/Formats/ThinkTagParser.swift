import OrchestraCore

/// Separates reasoning from the answer if a server leaves it in the text as `<think>…</think>`.
///
/// Only a tag at the start of the response counts, because an answer may mention the tag. A tag can be split across
/// chunks, so the parser holds back text that may be the start of one.
struct ThinkTagParser {
    private enum State {
        case start, reasoning, afterReasoning, answer
    }

    private static let opening = Array("<think>".utf8)
    private static let closing = Array("</think>".utf8)

    private var state = State.start
    private var held: [UInt8] = []

    /// The text that is still held back when the response ends.
    var remainder: [ResponseChunk] { ThinkTagParser.chunk(held[...], isReasoning: state == .reasoning) }

    /// Returns the chunks that the next piece of text completes.
    mutating func append(_ text: String) -> [ResponseChunk] {
        guard state != .answer else { return text.isEmpty ? [] : [.text(text)] }
        held += text.utf8
        var chunks: [ResponseChunk] = []
        if state == .start {
            let start = held.drop(while: ThinkTagParser.isSpace)
            if start.starts(with: ThinkTagParser.opening) {
                state = .reasoning
                held = Array(start.dropFirst(ThinkTagParser.opening.count))
            } else if !ThinkTagParser.opening.starts(with: start) {
                state = .answer
            }
        }
        if state == .reasoning {
            let tag = held.firstRange(of: ThinkTagParser.closing)
            let partialTag = held.indices.suffix(ThinkTagParser.closing.count).first {
                ThinkTagParser.closing.starts(with: held[$0...])
            }
            let end = tag?.lowerBound ?? partialTag ?? held.endIndex
            chunks += ThinkTagParser.chunk(held[..<end], isReasoning: true)
            held.removeFirst(tag?.upperBound ?? end)
            if tag != nil { state = .afterReasoning }
        }
        if state == .afterReasoning {
            held = Array(held.drop(while: ThinkTagParser.isSpace))
            if !held.isEmpty { state = .answer }
        }
        if state == .answer { chunks += ThinkTagParser.chunk(exchange(&held, with: [])[...], isReasoning: false) }
        return chunks
    }

    /// Splits a text that has only the closing tag, on a line of its own. Some chat templates put the opening tag into
    /// the prompt.
    static func splitUnopened(_ text: String) -> (reasoning: String, answer: String)? {
        let bytes = Array(text.utf8)
        guard let tag = bytes.firstRange(of: [0x0A] + closing + [0x0A]),
            bytes[..<tag.lowerBound].firstRange(of: opening) == nil
        else { return nil }
        let answer = bytes[tag.upperBound...].drop(while: isSpace)
        return (String(decoding: bytes[..<tag.lowerBound], as: UTF8.self), String(decoding: answer, as: UTF8.self))
    }

    private static func isSpace(_ byte: UInt8) -> Bool { [0x20, 0x09, 0x0A, 0x0D].contains(byte) }

    private static func chunk(_ bytes: ArraySlice<UInt8>, isReasoning: Bool) -> [ResponseChunk] {
        let text = String(decoding: bytes, as: UTF8.self)
        return text.isEmpty ? [] : [isReasoning ? .reasoning(text) : .text(text)]
    }
}
