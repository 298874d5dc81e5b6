#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// A buffer into which the containers of ``JSONValueEncoder`` write JSON.
///
/// Values are written immediately. The members of an object are sorted when the object is closed.
///
/// Exclusivity checks are disabled because they would run for every byte. This is safe because an instance is used only
/// within one call to ``JSONCoder/encode(_:)``.
final class JSONOutput {
    /// An object or array that is still open.
    struct Container {
        var isObject: Bool
        /// A number that distinguishes this container from earlier ones at the same depth.
        var serial: Int
        /// The offset of the first member or element.
        var start: Int
        /// The index of the container's first entry in `names`.
        var firstName: Int
        var count = 0
        var isSorted = true
    }

    @exclusivity(unchecked) private var text = UnsafeMutablePointer<UInt8>.allocate(capacity: 256)
    @exclusivity(unchecked) private var capacity = 256
    /// The number of bytes written.
    @exclusivity(unchecked) private(set) var count = 0
    /// The open containers, outermost first.
    @exclusivity(unchecked) private(set) var containers: [Container] = []
    /// The byte ranges of the member names of all open objects, excluding quotes.
    @exclusivity(unchecked) private var names: [Range<Int>] = []
    @exclusivity(unchecked) private var lastSerial = 0
    /// Whether the value needs a feature that the fast path does not support.
    @exclusivity(unchecked) private(set) var needsFallback = false

    deinit { text.deallocate() }

    var bytes: [UInt8] { Array(UnsafeBufferPointer(start: text, count: count)) }

    func requestFallback() { needsFallback = true }

    // MARK: Containers

    /// Opens the container of a value and returns its serial number.
    ///
    /// - Parameters:
    ///   - isObject: Whether the container is an object rather than an array.
    ///   - depth: The number of containers that enclose the value.
    ///   - start: The offset at which the value starts.
    func open(isObject: Bool, depth: Int, start: Int) -> Int {
        if containers.count > depth, containers[depth].isObject == isObject, containers[depth].start == start + 1 {
            // A type may request its container several times.
            close(to: depth + 1)
            return containers[depth].serial
        }
        if containers.count != depth || count != start { needsFallback = true }
        append(isObject ? UInt8(ascii: "{") : UInt8(ascii: "["))
        lastSerial += 1
        containers.append(Container(isObject: isObject, serial: lastSerial, start: count, firstName: names.count))
        return lastSerial
    }

    private func close(to depth: Int) {
        while containers.count > depth, let container = containers.popLast() {
            if !container.isSorted, !needsFallback { sort(container) }
            if container.isObject { names.removeLast(names.count - container.firstName) }
            append(container.isObject ? UInt8(ascii: "}") : UInt8(ascii: "]"))
        }
    }

    /// Closes any nested containers and starts the next element of a container.
    func beginElement(_ depth: Int, _ serial: Int) {
        if containers.count != depth { close(to: depth) }
        guard containers.count == depth, containers[depth - 1].serial == serial else {
            // The container is already closed, which means that the type interleaves writes to two containers.
            needsFallback = true
            return
        }
        if containers[depth - 1].count > 0 { append(UInt8(ascii: ",")) }
        containers[depth - 1].count += 1
    }

    func beginMember(_ name: String, _ depth: Int, _ serial: Int) {
        beginElement(depth, serial)
        let start = count + 1
        append(name)
        guard !needsFallback else { return }
        let range = start..<count - 1
        append(UInt8(ascii: ":"))
        let container = containers[depth - 1]
        if container.isSorted, container.firstName < names.count, !isInOrder(names[names.count - 1], range) {
            containers[depth - 1].isSorted = false
        }
        names.append(range)
    }

    /// Returns whether one name sorts strictly before another.
    private func isInOrder(_ left: Range<Int>, _ right: Range<Int>) -> Bool {
        UnsafeBufferPointer(start: text + left.lowerBound, count: left.count)
            .lexicographicallyPrecedes(UnsafeBufferPointer(start: text + right.lowerBound, count: right.count))
    }

    private func sort(_ object: Container) {
        var members: [(name: Range<Int>, end: Int)] = []
        members.reserveCapacity(names.count - object.firstName)
        for index in object.firstName..<names.count {
            // The next member's name follows a comma and a quote.
            members.append((names[index], index + 1 < names.count ? names[index + 1].lowerBound - 2 : count))
        }
        members.sort { isInOrder($0.name, $1.name) }
        var sorted: [UInt8] = []
        sorted.reserveCapacity(count - object.start)
        for (index, member) in members.enumerated() {
            if index > 0 {
                sorted.append(UInt8(ascii: ","))
                // Foundation handles duplicate names by keeping the later value.
                if !isInOrder(members[index - 1].name, member.name) { needsFallback = true }
            }
            let start = member.name.lowerBound - 1
            sorted.append(contentsOf: UnsafeBufferPointer(start: text + start, count: member.end - start))
        }
        sorted.withUnsafeBufferPointer { sorted in
            guard let first = sorted.baseAddress else { return }
            (text + object.start).update(from: first, count: sorted.count)
        }
    }

    // MARK: Values

    func append<Value: Encodable>(_ value: Value) throws {
        // Skip the work, because Foundation will start over.
        if needsFallback { return }
        // Comparing types is almost free, and specialization removes it entirely. Casts would dominate the encoding
        // time.
        if Value.self == String.self { return append(same(value, String.self)) }
        if Value.self == Int.self { return append(integer: same(value, Int.self)) }
        if Value.self == Bool.self { return append(same(value, Bool.self) ? "true" : "false" as StaticString) }
        if Value.self == Double.self { return append(floating: same(value, Double.self)) }
        if Value.self == Float.self { return append(floating: same(value, Float.self)) }
        if Value.self == Int64.self { return append(integer: same(value, Int64.self)) }
        if Value.self == UInt8.self { return append(integer: same(value, UInt8.self)) }
        if Value.self == UInt64.self { return append(integer: same(value, UInt64.self)) }
        if Value.self == Int32.self { return append(integer: same(value, Int32.self)) }
        if Value.self == UInt32.self { return append(integer: same(value, UInt32.self)) }
        if Value.self == UInt.self { return append(integer: same(value, UInt.self)) }
        if Value.self == Int16.self { return append(integer: same(value, Int16.self)) }
        if Value.self == UInt16.self { return append(integer: same(value, UInt16.self)) }
        if Value.self == Int8.self { return append(integer: same(value, Int8.self)) }
        // Foundation's coders use special representations for these types.
        if Value.self == Data.self { return append(same(value, Data.self).base64EncodedString()) }
        if Value.self == URL.self { return append(same(value, URL.self).absoluteString) }
        if Value.self == Date.self, let text = same(value, Date.self).rfc3339 { return append(text) }
        if Value.self == Decimal.self { return needsFallback = true }
        let start = count
        let depth = containers.count
        try value.encode(to: JSONValueEncoder(output: self, depth: depth, start: start))
        close(to: depth)
        // The value encoded nothing.
        if count == start { needsFallback = true }
    }

    func append(_ string: String) {
        var string = string
        string.withUTF8 { string in
            append(UInt8(ascii: "\""))
            var start = 0
            while true {
                let end = firstSpecialByte(in: string, from: start)
                append(UnsafeBufferPointer(rebasing: string[start..<end]))
                guard end < string.count else { break }
                appendEscape(of: string[end])
                start = end + 1
            }
            append(UInt8(ascii: "\""))
        }
    }

    private func appendEscape(of byte: UInt8) {
        switch byte {
        case 0x22: append("\\\"" as StaticString)
        case 0x5C: append("\\\\" as StaticString)
        case 0x08: append("\\b" as StaticString)
        case 0x0C: append("\\f" as StaticString)
        case 0x0A: append("\\n" as StaticString)
        case 0x0D: append("\\r" as StaticString)
        case 0x09: append("\\t" as StaticString)
        default:
            append(byte < 0x10 ? "\\u000" : "\\u001" as StaticString)
            append(byte & 15 < 10 ? UInt8(ascii: "0") + byte & 15 : UInt8(ascii: "a") + byte & 15 - 10)
        }
    }

    private func append(integer: some FixedWidthInteger) {
        if integer < 0 { append(UInt8(ascii: "-")) }
        var rest = UInt64(truncatingIfNeeded: integer.magnitude)
        let start = count
        repeat {
            append(UInt8(ascii: "0") + UInt8(truncatingIfNeeded: rest % 10))
            rest /= 10
        } while rest > 0
        var digits = UnsafeMutableBufferPointer(start: text + start, count: count - start)
        digits.reverse()
    }

    private func append(floating: some BinaryFloatingPoint & CustomStringConvertible) {
        guard floating.isFinite else { return needsFallback = true }
        var digits = floating.description
        if digits.hasSuffix(".0") { digits.removeLast(2) }
        digits.withUTF8 { append($0) }
    }

    func append(_ word: StaticString) {
        append(UnsafeBufferPointer(start: word.utf8Start, count: word.utf8CodeUnitCount))
    }

    private func append(_ bytes: UnsafeBufferPointer<UInt8>) {
        guard let first = bytes.baseAddress else { return }
        if capacity - count < bytes.count { grow(by: bytes.count) }
        (text + count).update(from: first, count: bytes.count)
        count += bytes.count
    }

    @inline(__always)
    private func append(_ byte: UInt8) {
        if capacity == count { grow(by: 1) }
        text[count] = byte
        count += 1
    }

    private func grow(by length: Int) {
        capacity = max(2 * capacity, count + length)
        let larger = UnsafeMutablePointer<UInt8>.allocate(capacity: capacity)
        larger.update(from: text, count: count)
        text.deallocate()
        text = larger
    }
}
