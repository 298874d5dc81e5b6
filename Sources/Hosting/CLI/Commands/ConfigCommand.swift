import ArgumentParser
import Foundation
import OrchestraNode

/// `orchestra config`: prints the effective configuration.
struct ConfigCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "config",
        abstract: "Print the effective configuration and the source of each value.",
        discussion: """
            Secrets are redacted. Write a key as kafka.bootstrap.servers after --set and in orchestra.json, where you
            can also use nested objects. In the environment, write it as ORCHESTRA_KAFKA_BOOTSTRAP_SERVERS.

              \(commandName) config
              \(commandName) config --describe
              \(commandName) config --json | jq '."silo.partitions"'
            """)

    @Flag(help: "Print one JSON object instead of a table.")
    var json = false

    @Flag(help: "Print the description and the allowed values of each key.")
    var describe = false

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions
    @OptionGroup(title: "Connections") var connections: ConnectionOptions

    func run() throws {
        let configuration = try options.load(connections.flags)
        if json {
            try printJSON(configuration)
        } else if describe {
            printDescriptions()
        } else {
            printTable(configuration)
        }
    }

    private func printTable(_ configuration: ResolvedConfiguration) {
        let rows = configuration.settings.map { [$0.description.name, $0.displayText ?? "-", $0.source] }
        let table = [["KEY", "VALUE", "FROM"]] + rows
        let widths = (0..<2).map { column in table.map { $0[column].count }.max() ?? 0 }
        for row in table {
            let cells = zip(row, widths).map { $0.padding(toLength: $1, withPad: " ", startingAt: 0) }
            Console.print(cells.joined(separator: "  ") + "  " + row[2])
        }
    }

    private func printJSON(_ configuration: ResolvedConfiguration) throws {
        struct Entry: Encodable {
            var value: String?
            var from: String
        }
        var object: [String: Entry] = [:]
        for setting in configuration.settings {
            object[setting.description.name] = Entry(value: setting.displayText, from: setting.source)
        }
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes, .prettyPrinted]
        Console.print(String(decoding: try encoder.encode(object), as: UTF8.self))
    }

    private func printDescriptions() {
        for key in ConfigurationKeys.all {
            Console.print(
                """
                \(key.name)
                    \(key.help)
                    allowed: \(key.allowed); default: \(key.defaultText ?? "none")
                    environment: \(key.environmentName); used by: \(key.usedBy.joined(separator: ", "))
                """)
        }
        for family in ConfigurationKeys.families {
            Console.print(
                """
                \(family.prefix)*
                    \(family.help)
                    allowed: \(family.allowed); for example: \(family.example)
                    environment: \(ConfigurationKeyDescription.environmentName(of: family.prefix))*; used by: \(family.usedBy.joined(separator: ", "))
                """)
        }
    }
}
