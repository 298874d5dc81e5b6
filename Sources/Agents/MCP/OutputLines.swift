import Foundation
import OrchestraCore

/// Splits the output of an MCP server's process into lines, and drops those that are too large.
///
/// All tenants share the process, so one large response must not end it.
struct OutputLines {
    enum Line {
        case complete([UInt8])
        /// The line was dropped. The id is that of the request that it answers, if it could be found.
        case oversized(id: Int?)
    }

    /// The maximum number of JSON values in a line.
    static let maximumValues = 1_000_000
    /// The number of bytes at each end of a dropped line in which its id is searched.
    private static let edgeSize = 100

    /// The current line, or only its two ends if it is oversized.
    private var line: [UInt8] = []
    private var isOversized = false

    /// Adds output, and returns the lines that it completes.
    mutating func append(_ output: UnsafeRawBufferPointer) -> [Line] {
        var lines: [Line] = []
        // Split only at line feeds, because JSON strings may contain other Unicode line breaks.
        for (index, part) in output.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false).enumerated()
        {
            if index > 0 { lines.append(takeLine()) }
            line += UnsafeRawBufferPointer(rebasing: part)
            isOversized = isOversized || line.count > MCPMessage.maximumResponseSize
            if isOversized { line = Array(line.prefix(OutputLines.edgeSize) + line.suffix(OutputLines.edgeSize)) }
        }
        return lines
    }

    /// Ends the current line. Call it at the end of the output, which may lack a final line feed.
    mutating func takeLine() -> Line {
        defer { self = OutputLines() }
        guard !isOversized, line.withUnsafeBytes(JSONMeasurement.init(of:)).valueCount <= OutputLines.maximumValues
        else {
            return .oversized(id: requestID)
        }
        return .complete(line)
    }

    /// The id of the current line, if it directly precedes or follows the result.
    private var requestID: Int? {
        let start = String(decoding: line.prefix(OutputLines.edgeSize), as: UTF8.self).filter { !$0.isWhitespace }
        let end = String(decoding: line.suffix(OutputLines.edgeSize), as: UTF8.self).filter { !$0.isWhitespace }
        let match =
            start.prefixMatch(of: /\{(?:"jsonrpc":"2\.0",)?"id":(\d+),/)
            ?? end.firstMatch(of: /,"id":(\d+)(?:,"jsonrpc":"2\.0")?\}$/)
        return match.flatMap { Int($0.1) }
    }
}
