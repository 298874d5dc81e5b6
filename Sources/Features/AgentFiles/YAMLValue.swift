import OrchestraCore
import Yams

/// A value in a YAML file. Its errors name the file and the line.
struct YAMLValue {
    private let node: Node
    private let path: String
    /// The key of the value, for error messages.
    private let label: String

    /// Parses a file that contains one mapping.
    init(parsing text: String, path: String) throws(OrchestraError) {
        do {
            self.init(try Yams.compose(yaml: text) ?? Node([(Node, Node)]()), path, label: "The file")
        } catch {
            let (line, problem): (Int, String) =
                switch error as? YamlError {
                case .scanner(_, let problem, let mark, _), .parser(_, let problem, let mark, _),
                    .composer(_, let problem, let mark, _):
                    (mark.line, problem)
                case .duplicatedKeysInMapping(let keys, let context):
                    (
                        YAMLValue.lineOfDuplicate(of: keys, in: text, from: context.mark.line),
                        "duplicate key \(keys.joined(separator: ", "))"
                    )
                default: (1, "\(error)")
                }
            guard !problem.contains("another document") else {
                throw OrchestraError(
                    .badConfiguration, "\(path):\(line): The file contains a second YAML document.",
                    nextStep: "Put each agent in its own file.")
            }
            throw OrchestraError(
                .badConfiguration, "\(path):\(line): The file is not valid YAML: \(problem).",
                nextStep: "Check the indentation, and put text that contains a colon in quotes.")
        }
    }

    /// Returns the line on which a key occurs for the second time. The parser reports only the first occurrence.
    private static func lineOfDuplicate(of keys: [String], in text: String, from first: Int) -> Int {
        let lines = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated().dropFirst(
            first)
        return lines.first { _, line in keys.contains { line.drop { $0 == " " }.hasPrefix("\($0):") } }.map {
            $0.offset + 1
        } ?? first
    }

    private init(_ node: Node, _ path: String, label: String) {
        self.node = node
        self.path = path
        self.label = label
    }

    var isMapping: Bool { node.mapping != nil }

    /// The value of a key, or `nil` if this is not a mapping or the key is missing.
    subscript(key: String) -> YAMLValue? { node.mapping?[key].map { YAMLValue($0, path, label: "\"\(key)\"") } }

    func problem(_ message: String, _ nextStep: String? = nil) -> OrchestraError {
        OrchestraError(.badConfiguration, "\(path):\(node.mark?.line ?? 1): \(message)", nextStep: nextStep)
    }

    func required(_ key: String) throws(OrchestraError) -> YAMLValue {
        guard let value = self[key] else { throw problem("The key \"\(key)\" is missing.") }
        return value
    }

    /// Checks that the value is a mapping and has no other keys than the given ones.
    func checkKeys(_ known: [String]) throws(OrchestraError) {
        let advice = "The keys are: \(known.joined(separator: ", "))."
        guard let mapping = node.mapping else { throw problem("\(label) must contain keys and values.", advice) }
        guard let unknown = mapping.keys.first(where: { !known.contains($0.string ?? "") }) else { return }
        throw YAMLValue(unknown, path, label: label).problem("The key \"\(unknown.string ?? "")\" is unknown.", advice)
    }

    func list() throws(OrchestraError) -> [YAMLValue] {
        guard let elements = node.sequence else {
            throw problem("\(label) must be a list.", "Start each entry with \"- \".")
        }
        return elements.map { YAMLValue($0, path, label: "Each entry of \(label)") }
    }

    func texts() throws(OrchestraError) -> [String] {
        try list().map { value throws(OrchestraError) in try value.text() }
    }
    func text() throws(OrchestraError) -> String {
        try scalar("text that is not empty") { $0.isEmpty || node.null != nil ? nil : $0 }
    }

    func textsByKey() throws(OrchestraError) -> [String: String] {
        guard let mapping = node.mapping else { throw problem("\(label) must contain keys and values.") }
        var texts: [String: String] = [:]
        for key in mapping.keys.compactMap(\.string) { texts[key] = try required(key).text() }
        return texts
    }

    func choice<Value>(_ choices: [(name: String, value: Value)]) throws(OrchestraError) -> Value {
        try scalar("one of: \(choices.map(\.name).joined(separator: ", "))") { text in
            choices.first { $0.name == text }?.value
        }
    }

    func boolean() throws(OrchestraError) -> Bool { try scalar("true or false") { _ in node.bool } }
    func count(from minimum: Int = 1) throws(OrchestraError) -> Int {
        try scalar("a whole number \(minimum == 1 ? "above 0" : "from \(minimum)")") {
            Int($0).flatMap { $0 >= minimum ? $0 : nil }
        }
    }

    func amount() throws(OrchestraError) -> Double {
        try scalar("an amount such as 0.50") { Double($0).flatMap { $0 > 0 && $0 < 1e9 ? $0 : nil } }
    }

    func duration() throws(OrchestraError) -> Duration {
        try scalar("a duration such as 30m, 2h or 7d") {
            Duration(configurationText: $0).flatMap { $0 > .zero && $0 <= .days(366) ? $0 : nil }
        }
    }

    private func scalar<Value>(_ expected: String, _ parse: (String) -> Value?) throws(OrchestraError) -> Value {
        guard let value = node.scalar.flatMap({ parse($0.string) }) else {
            throw problem("\(label) must be \(expected).")
        }
        return value
    }
}
