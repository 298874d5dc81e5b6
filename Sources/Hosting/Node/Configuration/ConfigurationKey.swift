import OrchestraCore
import OrchestraGrains
import OrchestraTransport

/// A configuration key: its name, its allowed values, and the commands that read it.
///
/// Users write the value as text in every source. `Value` is the type that the text is parsed into.
package struct ConfigurationKey<Value: Sendable>: Sendable, DescribedKey {
    package let description: ConfigurationKeyDescription
    /// Parses the text form of a value. Returns `nil` if the text is not allowed.
    let parse: @Sendable (String) -> Value?

    fileprivate init(_ description: ConfigurationKeyDescription, parse: @escaping @Sendable (String) -> Value?) {
        self.description = description
        self.parse = parse
    }
}

/// A configuration key whose value type is erased.
protocol DescribedKey {
    var description: ConfigurationKeyDescription { get }
}

/// The type-independent information that is needed to validate, list and document a key.
package struct ConfigurationKeyDescription: Sendable {
    /// The JSON type that `orchestra.json` must use. Flags and environment variables are always text.
    enum FileType: String, Sendable {
        case text, integer
    }

    /// The dotted, lowercase name, such as `gateway.listen`. Its environment variable is `ORCHESTRA_GATEWAY_LISTEN`.
    package let name: String
    let fileType: FileType
    /// The default value in text form, or `nil` if the key has no default.
    package let defaultText: String?
    /// A description of the allowed values, such as "an integer from 1 to 64".
    package let allowed: String
    let isSecret: Bool
    package let help: String
    /// The commands that read the key.
    package let usedBy: [String]
    let isAllowed: @Sendable (String) -> Bool

    package var environmentName: String { Self.environmentName(of: name) }

    package static func environmentName(of key: String) -> String {
        "ORCHESTRA_" + String(key.uppercased().map { $0.isLetter || $0.isNumber ? $0 : "_" })
    }
}

// MARK: - Value types

extension ConfigurationKey {
    private static func make(
        _ name: String, fileType: ConfigurationKeyDescription.FileType = .text, default defaultText: String?,
        allowed: String, isSecret: Bool = false, usedBy: [String], help: String,
        parse: @escaping @Sendable (String) -> Value?
    ) -> ConfigurationKey<Value> {
        ConfigurationKey(
            ConfigurationKeyDescription(
                name: name, fileType: fileType, defaultText: defaultText, allowed: allowed, isSecret: isSecret,
                help: help, usedBy: usedBy, isAllowed: { parse($0) != nil }),
            parse: parse)
    }
}

extension ConfigurationKey where Value == String {
    static func text(
        _ name: String, default defaultText: String? = nil, allowed: String = "text", isSecret: Bool = false,
        usedBy: [String], help: String, isValid: @escaping @Sendable (String) -> Bool = { !$0.isEmpty }
    ) -> Self {
        make(name, default: defaultText, allowed: allowed, isSecret: isSecret, usedBy: usedBy, help: help) {
            isValid($0) ? $0 : nil
        }
    }

    static func choice(
        _ name: String, of choices: [String], default defaultText: String, usedBy: [String], help: String
    ) -> Self {
        make(
            name, default: defaultText, allowed: "one of " + choices.joined(separator: ", "), usedBy: usedBy, help: help
        ) { choices.contains($0) ? $0 : nil }
    }

    static func url(_ name: String, usedBy: [String], help: String) -> Self {
        text(name, allowed: "a URL such as http://host:8081", usedBy: usedBy, help: help) { text in
            guard let scheme = ["http://", "https://"].first(where: text.hasPrefix) else { return false }
            let rest = text.dropFirst(scheme.count)
            return !rest.isEmpty && !rest.hasPrefix("/") && !rest.contains(where: \.isWhitespace)
        }
    }
}

extension ConfigurationKey where Value == Int {
    static func integer(
        _ name: String, in range: ClosedRange<Int>, default defaultValue: Int?, usedBy: [String], help: String
    ) -> Self {
        make(
            name, fileType: .integer, default: defaultValue.map(String.init),
            allowed: "an integer from \(range.lowerBound) to \(range.upperBound)", usedBy: usedBy, help: help
        ) { Int($0).flatMap { range.contains($0) ? $0 : nil } }
    }
}

extension ConfigurationKey where Value == PerTenant {
    static func perTenant(_ name: String, example: String, usedBy: [String], help: String) -> Self {
        let allowed = "a number for all tenants, TENANT=NUMBER for one, or several separated by commas: \(example)"
        return make(name, default: nil, allowed: allowed, usedBy: usedBy, help: help) { text in
            var limits = PerTenant()
            for entry in text.split(separator: ",", omittingEmptySubsequences: false) {
                let parts = entry.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
                guard let limit = Int(parts[parts.count - 1]), (0...1 << 40).contains(limit) else { return nil }
                guard parts.count == 2 else {
                    limits.standard = limit
                    continue
                }
                guard let tenant = Tenant(String(parts[0])) else { return nil }
                limits.byName[tenant.name] = limit
            }
            return limits
        }
    }
}

extension ConfigurationKey where Value == AgentPool {
    static func pool(_ name: String, usedBy: [String], help: String) -> Self {
        make(
            name, default: AgentPool.default.name, allowed: "1 to 50 of the characters A-Z a-z 0-9 . _ -",
            usedBy: usedBy,
            help: help
        ) { AgentPool($0) }
    }
}

extension ConfigurationKey where Value == HostAndPort {
    static func optionalAddress(_ name: String, usedBy: [String], help: String) -> Self {
        make(
            name, default: nil, allowed: "host:port (port 0 means the listening port)", usedBy: usedBy,
            help: help
        ) { HostAndPort($0) }
    }

    static func address(_ name: String, default defaultText: String, usedBy: [String], help: String) -> Self {
        make(
            name, default: defaultText, allowed: "host:port, port 0 to 65535 (0 picks a free port)", usedBy: usedBy,
            help: help
        ) { HostAndPort($0) }
    }
}

extension ConfigurationKey where Value == [HostAndPort] {
    static func optionalAddresses(_ name: String, usedBy: [String], help: String) -> Self {
        make(name, default: nil, allowed: "host:port, or several separated by commas", usedBy: usedBy, help: help) {
            parseAll($0)
        }
    }

    static func addresses(_ name: String, default defaultText: String, usedBy: [String], help: String) -> Self {
        make(
            name, default: defaultText, allowed: "host:port, or several separated by commas", usedBy: usedBy, help: help
        ) { parseAll($0) }
    }

    private static func parseAll(_ text: String) -> [HostAndPort]? {
        let parts = text.split(separator: ",", omittingEmptySubsequences: false)
        let addresses = parts.compactMap { HostAndPort(String($0)) }
        return addresses.count == parts.count && addresses.allSatisfy { $0.port > 0 } ? addresses : nil
    }
}

extension ConfigurationKey where Value == [String] {
    /// Creates a key for a comma-separated list, whose items are converted to lowercase.
    static func list(
        _ name: String, allowed: String, usedBy: [String], help: String,
        isValid: @escaping @Sendable (String) -> Bool = { _ in true }
    ) -> Self {
        make(name, default: nil, allowed: allowed, usedBy: usedBy, help: help) { text in
            let items = text.lowercased().split(separator: ",", omittingEmptySubsequences: false).map(String.init)
            return items.allSatisfy { !$0.isEmpty && !$0.contains(" ") && isValid($0) } ? items : nil
        }
    }
}

extension ConfigurationKey where Value == Duration {
    static func duration(
        _ name: String, in range: ClosedRange<Duration>, default defaultText: String?, usedBy: [String], help: String
    ) -> Self {
        make(
            name, default: defaultText,
            allowed: "a duration such as 500ms, 30s, 5m or 2h, "
                + "from \(range.lowerBound.configurationText) to \(range.upperBound.configurationText)",
            usedBy: usedBy, help: help
        ) { text in
            Duration(configurationText: text).flatMap { range.contains($0) ? $0 : nil }
        }
    }
}
