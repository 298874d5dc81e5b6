import OrchestraAvro
import OrchestraCore

extension AvroValue {
    /// The value in the notation of `avro_oracle.py`, which lets the tests compare Swift and Python values as text.
    var rendered: String {
        switch self {
        case .null: "n"
        case .boolean(let value): value ? "t" : "f"
        case .int(let value): "\(value)"
        case .long(let value): "\(value)"
        case .float(let value): AvroValue.rendered(Double(value))
        case .double(let value): AvroValue.rendered(value)
        case .bytes(let bytes), .fixed(let bytes): "x" + bytes.hexadecimal
        case .string(let text), .enumeration(let text): "s" + Bytes(text.utf8).hexadecimal
        case .array(let values): "[" + values.map(\.rendered).joined(separator: ",") + "]"
        case .map(let values): AvroValue.rendered(values.map { ($0.key, $0.value) })
        case .record(let fields): AvroValue.rendered(fields.map { ($0.name, $0.value) })
        case .union(_, let value): value.rendered
        }
    }

    private static func rendered(_ value: Double) -> String {
        let digits = String(value.bitPattern, radix: 16)
        return "d" + String(repeating: "0", count: 16 - digits.count) + digits
    }

    private static func rendered(_ members: [(String, AvroValue)]) -> String {
        let texts = members.map { (name: Bytes($0.0.utf8).hexadecimal, value: $0.1.rendered) }
            .sorted { ($0.name, $0.value) < ($1.name, $1.value) }
        return "{" + texts.map { $0.name + ":" + $0.value }.joined(separator: ",") + "}"
    }
}

// This code must be fast in debug builds, because the oracle tests convert megabytes of data.
extension Bytes {
    private static let digits = Bytes("0123456789abcdef".utf8)
    /// A lookup table from ASCII code to hexadecimal digit value. Other characters map to 255.
    private static let digitValues: [UInt8] = (0..<256).map { code in
        digits.firstIndex(of: UInt8(code)).map { UInt8($0) } ?? 255
    }

    var hexadecimal: String {
        String(unsafeUninitializedCapacity: 2 * count) { buffer in
            var offset = 0
            for byte in self {
                buffer[offset] = Bytes.digits[Int(byte &>> 4)]
                buffer[offset &+ 1] = Bytes.digits[Int(byte & 15)]
                offset &+= 2
            }
            return offset
        }
    }

    init(hexadecimal text: String) throws {
        let digits = Bytes(text.utf8)
        var bytes: Bytes = []
        bytes.reserveCapacity(digits.count / 2)
        var offset = 0
        while offset < digits.count {
            let high = Bytes.digitValues[Int(digits[offset])]
            let low = offset + 1 < digits.count ? Bytes.digitValues[Int(digits[offset + 1])] : 255
            guard high < 16, low < 16 else { throw AvroError(.malformed, "\"\(text)\" is not hexadecimal.") }
            bytes.append(high &<< 4 | low)
            offset += 2
        }
        self = bytes
    }
}
