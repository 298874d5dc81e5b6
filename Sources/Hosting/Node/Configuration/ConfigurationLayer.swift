import Configuration
import Foundation
import OrchestraCore

/// One source of configuration.
///
/// A layer has a swift-configuration snapshot for looking up values. It also lists all of the source's entries, so that
/// misspelled keys are reported instead of ignored.
struct ConfigurationLayer: Sendable {
    /// A value that the user set in this source.
    struct Entry: Sendable {
        /// The key that the entry sets. For a variable or flag that matches no key, this is its spelling.
        var key: String
        /// The entry's name in its source, such as `--kafka`, `ORCHESTRA_LOG_LEVEL` or `log.level`.
        var spelling: String
        var text: String
        /// The JSON type of a value from a file, or `nil` for flags and environment variables.
        var fileType: String?
    }

    /// The source of the layer: `flag`, `environment` or the path of the file.
    var origin: String
    var snapshot: any ConfigSnapshot
    var entries: [Entry]
    /// All names that are valid in this source, used to suggest corrections.
    var knownSpellings: [String]

    /// Returns the description of an entry's source that is shown to users.
    func sourceName(of entry: Entry) -> String {
        switch origin {
        case "flag": "flag \(entry.spelling)"
        case "environment": "environment variable \(entry.spelling)"
        default: origin
        }
    }
}

// MARK: - Flags

/// A value that was given on the command line.
package struct ConfigurationFlag: Sendable {
    var key: String
    /// The flag's name, such as `--kafka`, or `--set` for the general form.
    var spelling: String
    var text: String

    package init(key: String, spelling: String, text: String) {
        self.key = key
        self.spelling = spelling
        self.text = text
    }
}

extension ConfigurationLayer {
    /// Creates a layer from command-line flags. Later flags override earlier ones.
    init(flags: [ConfigurationFlag]) {
        var values: [AbsoluteConfigKey: ConfigValue] = [:]
        var entries: [String: Entry] = [:]
        for flag in flags {
            values[AbsoluteConfigKey(flag.key.components)] = ConfigValue(.string(flag.text), isSecret: false)
            entries[flag.key] = Entry(key: flag.key, spelling: flag.spelling, text: flag.text)
        }
        self.init(
            origin: "flag", snapshot: InMemoryProvider(name: "flags", values: values).snapshot(),
            entries: entries.values.sorted { $0.key < $1.key },
            knownSpellings: ConfigurationKeys.all.map(\.name))
    }
}

// MARK: - Environment

extension ConfigurationLayer {
    static let environmentPrefix = "ORCHESTRA_"
    /// The variable that names a configuration file, like `--config`. It is not a configuration key.
    static let fileVariable = "ORCHESTRA_CONFIG"

    /// Creates a layer from the `ORCHESTRA_*` variables in `environment`, and ignores all other variables.
    init(environment: [String: String]) {
        let own = environment.filter { $0.key.hasPrefix(Self.environmentPrefix) && $0.key != Self.fileVariable }
        let keyOfVariable = Dictionary(
            uniqueKeysWithValues: ConfigurationKeys.all.map { ($0.environmentName, $0.name) })
        let provider = EnvironmentVariablesProvider(environmentVariables: own).prefixKeys(with: "orchestra")
        self.init(
            origin: "environment", snapshot: provider.snapshot(),
            entries: own.sorted { $0.key < $1.key }.map { name, text in
                Entry(key: keyOfVariable[name] ?? Self.familyKey(name) ?? name, spelling: name, text: text)
            },
            knownSpellings: keyOfVariable.keys.sorted() + [Self.fileVariable])
    }

    /// `ORCHESTRA_KAFKA_PROPERTIES_SECURITY_PROTOCOL` sets `kafka.properties.security.protocol`.
    private static func familyKey(_ variable: String) -> String? {
        for family in ConfigurationKeys.families {
            let prefix = ConfigurationKeyDescription.environmentName(of: family.prefix)
            guard variable.hasPrefix(prefix), variable.count > prefix.count else { continue }
            let rest = variable.dropFirst(prefix.count).lowercased()
            let key = family.prefix + rest.replacing("_", with: family.separator)
            // In `model.NAME.FIELD`, an underscore is a hyphen in the name and a dot in the field.
            let splits = rest.indices.filter { rest[$0] == "_" }.map { index in
                family.prefix + rest[..<index].replacing("_", with: "-") + rest[index...].replacing("_", with: ".")
            }
            return ([key] + splits).first(where: family.contains) ?? key
        }
        return nil
    }
}

// MARK: - File

extension ConfigurationLayer {
    /// Creates a layer from the contents of a configuration file.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if `json` is not one JSON object.
    init(file path: String, json: Data) throws(OrchestraError) {
        var entries: [Entry] = []
        let snapshot: JSONSnapshot
        do {
            var parser = JSONParser(Array(json))
            try parser.forEachMember { (name, parser) throws(JSONParseError) in
                Entry.add(try parser.value(), at: name, to: &entries)
            }
            try parser.end()
            snapshot = try json.withUnsafeBytes { bytes in
                try JSONSnapshot(data: bytes.bytes, providerName: path, parsingOptions: .default)
            }
        } catch {
            throw OrchestraError(
                .badConfiguration, "\(path) is not a valid configuration file (\(error)).",
                nextStep: "Write one JSON object, for example {\"gateway\": {\"listen\": \"127.0.0.1:8080\"}}.")
        }
        self.init(
            origin: path, snapshot: snapshot, entries: entries.sorted { $0.key < $1.key },
            knownSpellings: ConfigurationKeys.all.map(\.name))
    }
}

extension ConfigurationLayer.Entry {
    /// Adds an entry for each value under `path`. The entries record the JSON types, because swift-configuration's
    /// snapshot does not distinguish `true` from 1.
    fileprivate static func add(_ value: JSONValue, at path: String, to entries: inout [Self]) {
        func leaf(_ type: String, _ text: String) {
            entries.append(Self(key: path, spelling: path, text: text, fileType: type))
        }
        switch value {
        // The options of a model are one value.
        case .object where path.hasPrefix("model.") && path.hasSuffix(".options"): leaf("object", value.jsonText)
        case .object(let members):
            for member in members { add(member.value, at: "\(path).\(member.name)", to: &entries) }
        case .array: leaf("array", "[…]")
        case .string(let text): leaf("text", text)
        case .number(let text): leaf(value.integerValue == nil ? "number" : "integer", text)
        case .bool(let value): leaf("boolean", "\(value)")
        case .null: leaf("null", "null")
        }
    }
}

extension String {
    /// The components of a dotted configuration key.
    var components: [String] { split(separator: ".", omittingEmptySubsequences: false).map(String.init) }
}
