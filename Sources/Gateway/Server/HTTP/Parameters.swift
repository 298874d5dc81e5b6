import Hummingbird
import OrchestraCore

extension Routes.Context {
    /// Returns the path's percent-decoded `{id}` as a key in the cluster.
    ///
    /// - Parameter isChange: Whether the request may change the workflow.
    /// - Throws: ``Problem`` 400 for an invalid id, and 404 or 403 for an id of another tenant.
    func workflowID(isChange: Bool) throws(Problem) -> String {
        let segment = parameters.get("id") ?? ""
        guard let id = segment.percentDecoded, GrainID.isKey(id) else {
            throw Problem(
                .badRequest, code: "invalidArgument", detail: "\"\(segment)\" is not a valid workflow id.",
                nextStep: "Use the id that POST /v1/workflows returned, and percent-encode it.")
        }
        let key = try principal.key(id, isChange: isChange)
        audit?.note(workflow: key)
        return key
    }
}

extension Response {
    /// Sets the `Location` header to the path of a new workflow.
    mutating func locate(workflow id: String) {
        headers[.location] = "/v1/workflows/\(id.percentEncoded(keeping: ":"))"
    }
}

extension String {
    /// The percent-decoded string, or `nil` if it has an invalid escape or is not UTF-8.
    var percentDecoded: String? {
        guard utf8.contains(UInt8(ascii: "%")) else { return self }
        var decoded: [UInt8] = []
        var rest = Substring(self).utf8
        while let byte = rest.popFirst() {
            guard byte == UInt8(ascii: "%") else {
                decoded.append(byte)
                continue
            }
            guard let high = rest.popFirst().flatMap(String.hexadecimalDigit),
                let low = rest.popFirst().flatMap(String.hexadecimalDigit)
            else { return nil }
            decoded.append(high << 4 | low)
        }
        return String(validating: decoded, as: UTF8.self).map(CombiningMarks.limited(in:))
    }

    private static func hexadecimalDigit(_ byte: UInt8) -> UInt8? {
        switch byte {
        case 0x30...0x39: byte - 0x30
        case 0x41...0x46: byte - 0x41 + 10
        case 0x61...0x66: byte - 0x61 + 10
        default: nil
        }
    }
}

/// The parsed query string of a URL.
struct QueryParameters {
    private var values: [String: String] = [:]

    /// Parses a query string.
    ///
    /// - Parameters:
    ///   - query: The percent-encoded query, without the question mark.
    ///   - known: The allowed parameter names.
    /// - Throws: ``Problem`` 400 for an unknown, repeated or malformed parameter.
    init(_ query: String?, known: [String]) throws(Problem) {
        for pair in (query ?? "").split(separator: "&") {
            let parts = pair.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
            guard known.contains(parts[0]) else {
                throw Problem(
                    .badRequest, code: "invalidArgument", detail: "Unknown parameter \"\(parts[0])\".",
                    nextStep: "Use one of: \(known.joined(separator: ", ")).")
            }
            guard values[parts[0]] == nil, parts.count == 2, let value = parts[1].percentDecoded else {
                throw Problem(
                    .badRequest, code: "invalidArgument", detail: "The parameter \"\(pair)\" is repeated or malformed.",
                    nextStep: "Specify it once, as \(parts[0])=VALUE, and percent-encode the value.")
            }
            values[parts[0]] = value
        }
    }

    subscript(name: String) -> String? { values[name] }

    /// Returns a Boolean parameter, or `false` if it is absent.
    ///
    /// - Throws: ``Problem`` 400 if the value is neither `true` nor `false`.
    func flag(_ name: String) throws(Problem) -> Bool {
        guard let value = values[name] else { return false }
        guard let flag = Bool(value) else { throw .invalid("\(name)=\(value) is not valid.", "Use true or false.") }
        return flag
    }

    /// Returns an integer parameter, or the default if it is absent.
    ///
    /// - Throws: ``Problem`` 400 if the value is not an integer in the range.
    func number(_ name: String, in range: ClosedRange<Int>, default standard: Int) throws(Problem) -> Int {
        guard let value = values[name] else { return standard }
        guard let number = Int(value), range.contains(number) else {
            throw Problem(
                .badRequest, code: "invalidArgument",
                detail: "\(name)=\(value) is not a number from \(range.lowerBound) to \(range.upperBound).")
        }
        return number
    }
}

/// The `wait` parameter, which sets how long a request waits for a workflow to finish. Its value has the form `30s`,
/// `500ms`, or a plain number of seconds.
enum WaitParameter {
    /// Returns the `wait` parameter, or `nil` if it is absent.
    ///
    /// - Parameters:
    ///   - query: The percent-encoded query, without the question mark.
    ///   - maximum: The longest allowed wait.
    /// - Throws: ``Problem`` 400 for an unknown parameter, or if `wait` is not between 0 and `maximum`.
    static func read(query: String?, maximum: Duration) throws(Problem) -> Duration? {
        try read(QueryParameters(query, known: ["wait"]), maximum: maximum)
    }

    static func read(_ parameters: QueryParameters, maximum: Duration) throws(Problem) -> Duration? {
        guard let value = parameters["wait"] else { return nil }
        guard let wait = duration(value), wait <= maximum else {
            throw Problem(
                .badRequest, code: "invalidArgument", detail: "wait=\(value) is not a valid timeout.",
                nextStep: "Use a value such as 30s, 500ms or 30. The maximum is \(maximum.components.seconds)s.")
        }
        return wait
    }

    static func duration(_ text: String) -> Duration? {
        let (digits, isMilliseconds): (Substring, Bool) =
            text.hasSuffix("ms")
            ? (text.dropLast(2), true) : text.hasSuffix("s") ? (text.dropLast(1), false) : (text[...], false)
        guard !digits.isEmpty, digits.utf8.allSatisfy({ (0x30...0x39).contains($0) }), digits.utf8.count <= 9,
            let number = Int64(digits)
        else { return nil }
        return isMilliseconds ? .milliseconds(number) : .seconds(number)
    }
}

extension Routes.Context {
    /// Returns a percent-decoded parameter of the path.
    ///
    /// - Throws: ``Problem`` 400 if it is not valid UTF-8.
    func pathParameter(_ name: String) throws(Problem) -> String {
        guard let value = parameters.get(name)?.percentDecoded else {
            throw Problem.invalid("The path parameter \"\(name)\" is malformed.", "Percent-encode it as UTF-8.")
        }
        return value
    }
}
