/// An incremental parser that extracts the `data` of server-sent events. It performs no I/O.
///
/// Lines end with LF, CR or CRLF. Comments and fields other than `data` are skipped. Multiple `data` lines of one event
/// are joined with LF.
package struct ServerSentEvents {
    /// The maximum size of a line or an event, in bytes.
    let maximumEventSize: Int

    private var line: [UInt8] = []
    private var data: [UInt8] = []
    private var hasData = false
    private var endedWithCarriageReturn = false

    /// Creates a parser. The default maximum event size is 4 MiB.
    package init(maximumEventSize: Int = 4 << 20) { self.maximumEventSize = maximumEventSize }

    /// The size of the event that has not ended yet, in bytes.
    var bufferedSize: Int { line.count + data.count }

    /// Parses the next bytes of the stream.
    ///
    /// - Returns: The data of each event that these bytes complete.
    /// - Throws: ``ModelError`` with `badResponse` for an event larger than ``maximumEventSize``.
    package mutating func append(_ bytes: [UInt8]) throws(ModelError) -> [[UInt8]] {
        var events: [[UInt8]] = []
        for byte in bytes {
            if byte == UInt8(ascii: "\n") {
                // In a CRLF pair, the CR has already ended the line.
                if !endedWithCarriageReturn { endLine(&events) }
                endedWithCarriageReturn = false
            } else if byte == UInt8(ascii: "\r") {
                endLine(&events)
                endedWithCarriageReturn = true
            } else {
                endedWithCarriageReturn = false
                line.append(byte)
                guard bufferedSize <= maximumEventSize else {
                    throw ModelError(
                        .badResponse, "The server sent an event of more than \(maximumEventSize) bytes.")
                }
            }
        }
        return events
    }

    /// Returns the pending event at the end of the stream, because some servers omit the final empty line.
    package mutating func finish() -> [[UInt8]] {
        var events: [[UInt8]] = []
        if !line.isEmpty { endLine(&events) }
        endEvent(&events)
        return events
    }

    private mutating func endLine(_ events: inout [[UInt8]]) {
        defer { line.removeAll(keepingCapacity: true) }
        guard !line.isEmpty else { return endEvent(&events) }
        guard line.starts(with: "data".utf8) else { return }
        var value = line.dropFirst(4)
        guard value.isEmpty || value.first == UInt8(ascii: ":") else { return }
        value = value.dropFirst()
        if value.first == UInt8(ascii: " ") { value = value.dropFirst() }
        if hasData { data.append(UInt8(ascii: "\n")) }
        data += value
        hasData = true
    }

    private mutating func endEvent(_ events: inout [[UInt8]]) {
        guard hasData else { return }
        events.append(data)
        data.removeAll(keepingCapacity: true)
        hasData = false
    }
}
