import OrchestraCore

/// Reads typed members from one object of a configuration file.
///
/// Every error names the file, the full key and the allowed values. A member that is `null` counts as missing.
struct PromptConfigurationReader {
    let values: [String: JSONValue]
    private let file: String
    private let path: String

    /// Creates a reader, or throws a ``KernelError`` with `badPromptFolder` if the value is not an object.
    init(_ value: JSONValue, file: String, path: String = "") throws(KernelError) {
        guard let values = value.objectValue else {
            let place = path.isEmpty ? file : "\(file): \(path)"
            throw KernelError(.badPromptFolder, "\(place): Expected an object, but found \(value.kind).")
        }
        self.values = values.filter { $0.value != .null }
        self.file = file
        self.path = path
    }

    func problem(_ key: String, _ text: String) -> KernelError {
        KernelError(.badPromptFolder, "\(file): \(fullKey(key)): \(text)", nextStep: "Correct this key.")
    }

    /// Throws an error if the object has a key that is not in `names`.
    func allowOnly(_ names: [String]) throws(KernelError) {
        for name in values.keys.sorted() where !names.contains(name) {
            throw problem(name, "Unknown key. The allowed keys are \(names.joined(separator: ", ")).")
        }
    }

    func value(_ key: String) -> JSONValue? { values[key] }

    func string(_ key: String) throws(KernelError) -> String? {
        guard let value = values[key] else { return nil }
        guard let text = value.stringValue else { throw problem(key, "Expected a string, but found \(value.kind).") }
        return text
    }

    func bool(_ key: String) throws(KernelError) -> Bool? {
        guard let value = values[key] else { return nil }
        guard let truth = value.boolValue else {
            throw problem(key, "Expected true or false, but found \(value.kind).")
        }
        return truth
    }

    func number(_ key: String, in range: ClosedRange<Double>) throws(KernelError) -> Double? {
        guard let value = values[key] else { return nil }
        guard let number = value.doubleValue, range.contains(number) else {
            throw problem(
                key,
                "Expected a number from \(JSONValue.number(range.lowerBound).text) "
                    + "to \(JSONValue.number(range.upperBound).text), but found \(value.jsonText).")
        }
        return number
    }

    func integer(_ key: String, in range: ClosedRange<Int>) throws(KernelError) -> Int? {
        guard let value = values[key] else { return nil }
        guard let number = value.integerValue, range.contains(number) else {
            throw problem(
                key,
                "Expected an integer from \(range.lowerBound) to \(range.upperBound), but found \(value.jsonText).")
        }
        return number
    }

    func strings(_ key: String) throws(KernelError) -> [String]? {
        guard let value = values[key] else { return nil }
        let texts = value.arrayValue?.compactMap(\.stringValue)
        guard let texts, texts.count == value.arrayValue?.count else {
            throw problem(key, "Expected an array of strings.")
        }
        return texts
    }

    func object(_ key: String) throws(KernelError) -> PromptConfigurationReader? {
        guard let value = values[key] else { return nil }
        return try PromptConfigurationReader(value, file: file, path: fullKey(key))
    }

    func objects(_ key: String) throws(KernelError) -> [PromptConfigurationReader] {
        guard let value = values[key] else { return [] }
        guard let elements = value.arrayValue else {
            throw problem(key, "Expected an array of objects, but found \(value.kind).")
        }
        var readers: [PromptConfigurationReader] = []
        for (index, element) in elements.enumerated() {
            readers.append(try PromptConfigurationReader(element, file: file, path: "\(fullKey(key))[\(index)]"))
        }
        return readers
    }

    /// Reads a JSON schema, which is an object or, as Semantic Kernel writes it, a string that contains an object.
    func schema(_ key: String) throws(KernelError) -> JSONValue? {
        guard let value = values[key] else { return nil }
        if value.objectValue != nil { return value }
        if let text = value.stringValue {
            if text.trimmingWhiteSpace().isEmpty { return nil }
            if let parsed = try? JSONValue(parsing: text), parsed.objectValue != nil { return parsed }
        }
        throw problem(key, "Expected a JSON schema as an object or a string, but found \(value.kind).")
    }

    /// A reader for each member, sorted by name. Every member must be an object.
    var members: [(key: String, value: PromptConfigurationReader)] {
        get throws(KernelError) {
            var members: [(key: String, value: PromptConfigurationReader)] = []
            for (name, value) in values.sorted(by: { $0.key < $1.key }) {
                members.append((name, try PromptConfigurationReader(value, file: file, path: fullKey(name))))
            }
            return members
        }
    }

    private func fullKey(_ key: String) -> String { path.isEmpty ? key : "\(path).\(key)" }
}
