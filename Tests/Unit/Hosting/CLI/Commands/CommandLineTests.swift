import ArgumentParser
import Foundation
import Orchestra
import OrchestraAgents
import OrchestraCore
import OrchestraNode
import OrchestraSilo
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests command-line parsing and usage errors.
@Suite struct CommandLineTests {
    private func parse(_ line: String) throws -> any ParsableCommand {
        try RootCommand.parseAsRoot(line.split(separator: " ").map(String.init))
    }

    private func problem(_ line: String) -> (message: String, status: Int32)? {
        do {
            _ = try parse(line)
            return nil
        } catch {
            return (RootCommand.message(for: error), RootCommand.exitCode(for: error).rawValue)
        }
    }

    @Test func upParsesCountsPortsAndConfiguration() throws {
        let up = try #require(
            try parse("up --agents 3 --gateways 2 --ports auto --json --data-dir d --set silo.partitions=4")
                as? UpCommand)
        #expect(up.agents == 3 && up.gateways == 2 && up.ports == .auto && up.json)
        let configuration = try up.options.load()
        #expect(configuration[ConfigurationKeys.dataDirectory] == "d")
        #expect(configuration[ConfigurationKeys.siloPartitions] == 4)
        #expect(up.options.inheritedEnvironment == ["ORCHESTRA_SILO_PARTITIONS": "4"])
        #expect(up.options.inheritedArguments.isEmpty, "Other users can read command lines.")
    }

    @Test(arguments: [
        ("up --silos 0", "--silos must be from 1 to 16"), ("up --agents -1", "agents"),
        ("up --gateways 0", "--gateways must be from 1 to 16"),
        ("up --ports some", "ports"), ("up --set x", "key=value"), ("up --set =x", "key=value"),
        ("run", "Missing input"), ("run a --file b", "only one of"), ("call counter/1", "method"),
        ("call counter/1 Add {", "not valid JSON"), ("call counter/1 Add --command --query", "not both"),
        ("call a/b C --timeout 0", "1 to 3600"), ("call a/b C --silo nowhere", "host:port"),
        ("broker --no-kafka --no-registry", "nothing to run"), ("schemas register a.avsc", "--subject"),
        ("schemas register --subject s", "needs a file"), ("fly", "fly"),
        ("workflow fork w --from a --input {", "--input is not valid JSON"),
        ("workflow signal w paid {\"amount\":3", "The value begins with { but is not valid JSON"),
        ("keys create ada --scopes all --groups ,", "--groups is empty"),
    ])
    func explainsUsageErrors(line: String, expected: String) throws {
        let found = try #require(problem(line), "\(line) was accepted")
        #expect(found.status == 64)
        #expect(found.message.contains(expected), "\(found.message)")
    }

    /// An unset shell variable expands to an empty argument.
    @Test(arguments: [
        (["workflow", "signal", "", "paid"], "\"\" is not a valid workflow key"),
        (["workflow", "show", String(repeating: "w", count: 513)], "1 to 512 bytes"),
        (["workflow", "signal", "w", ""], "A signal needs a name"),
        (["run", "a", "--gateway", ""], "--gateway is empty"),
        (["cluster", "members", "--node", ""], "--node is empty"),
    ])
    func explainsEmptyArguments(arguments: [String], expected: String) {
        let error = #expect(throws: (any Error).self) { try RootCommand.parseAsRoot(arguments) }
        #expect(error.map { RootCommand.message(for: $0) }?.contains(expected) == true)
    }

    @Test func suggestsClosestCommand() throws {
        for (arguments, expected) in [
            (["workflow", "sho", "w"], "Did you mean show?"), (["wrokflow"], "Did you mean workflow?"),
            (["cluster", "x"], "The commands are: members, placement, drain"),
        ] {
            let error = #expect(throws: ValidationError.self) { try RootCommand.checkCommandNames(in: arguments) }
            #expect(error?.message.contains(expected) == true)
        }
        for line in ["", "--help", "help run", "run text", "broker --fsync", "schemas check", "member --role silo"] {
            try RootCommand.checkCommandNames(in: line.split(separator: " ").map(String.init))
        }
    }

    @Test func reportsDirectoryPassedAsFile() throws {
        let folder = FileManager.default.temporaryDirectory.path
        let text = #expect(throws: OrchestraError.self) { try RunCommand.read(folder) }
        #expect(text?.message.hasSuffix("Is a directory") == true)
        let file = #expect(throws: ConfigurationProblems.self) {
            try ConfigurationLoader(file: folder, environment: [:]).load()
        }
        #expect(file?.description.contains("Is a directory") == true)
    }

    @Test func quotesAnApostropheThatJoinsTheNextCharacter() {
        #expect("a'\u{200C};id".shellQuoted == "'a'\\''\u{200C};id'")
    }

    /// IDs and model output can contain any character.
    @Test func replacesControlCharactersInOutput() {
        #expect("a\u{1B}[2Jb\tc\n".withoutControlCharacters == "a\u{FFFD}[2Jb\tc\n")
        #expect("\u{202E}9\u{200F}00".withoutControlCharacters == "\u{FFFD}9\u{FFFD}00")
        #expect(TextTable(header: ["ID"], rows: [["x\ny\u{7}"]]).lines == ["ID", "x y\u{FFFD}"])
        // The variation selectors make this cell longer in UTF-16 than in characters.
        let amount = "E\u{FE0F}U\u{FE0F}R 1000"
        #expect(TextTable(header: ["ID"], rows: [[amount]]).lines == ["ID", amount])
    }

    @Test func helpAndVersionExitSuccessfully() throws {
        for line in ["--help", "up --help", "help run", "--version", "schemas --help"] {
            // The parser treats help as a separate command.
            #expect((problem(line)?.status ?? 0) == 0, "\(line)")
        }
        #expect(problem("--version")?.message == "orchestra \(orchestraVersion)")
    }

    /// Help must not hard-code the program name, because applications have the same commands under their own names.
    @Test func everyCommandHasAbstractAndExample() {
        func check(_ command: any ParsableCommand.Type) {
            let configuration = command.configuration
            #expect(!configuration.abstract.isEmpty, "\(command)")
            if configuration.subcommands.isEmpty {
                #expect(configuration.discussion.contains("\(commandName) "), "\(command) has no example")
            }
            let foreign = command.helpMessage().matches(of: /(?:orchestra|make) [a-z]+/).map(\.output)
            #expect(foreign.isEmpty, "\(command) mentions a program that the user may not have.")
            for subcommand in configuration.subcommands { check(subcommand) }
        }
        check(RootCommand.self)
    }

    @Test func infersCallKindFromGrainDefinitions() throws {
        func kind(_ line: String) throws -> GrainCallRequest.Kind {
            let command = try parse(line)
            let call = try #require(command as? CallCommand)
            return try call.kind(of: GrainID(parsing: call.grain).type, in: Application().assembledForNodes())
        }
        #expect(try kind("call workflow/1 GetStatus") == .query)
        #expect(try kind("call workflow/1 Cancel") == .command)
        #expect(try kind("call other/1 Anything --query") == .query)
        let method = #expect(throws: OrchestraError.self) { try kind("call workflow/1 Fly") }
        #expect(method?.message.contains("GetStatus") == true)
        let near = #expect(throws: OrchestraError.self) { try kind("call workflow/1 getstatus") }
        #expect(near?.nextStep == "Did you mean GetStatus?")
        let type = #expect(throws: OrchestraError.self) { try kind("call other/1 Fly") }
        #expect(type?.nextStep?.contains("--command") == true)
    }

    @Test func findsFirstInvalidUTF8Offset() {
        #expect(firstInvalidUTF8Offset(in: Array("all fine: é🎻\u{0}".utf8)) == nil)
        #expect(firstInvalidUTF8Offset(in: []) == nil)
        #expect(firstInvalidUTF8Offset(in: Array("ab".utf8) + [0xff]) == 2)
        #expect(firstInvalidUTF8Offset(in: Array("é".utf8) + [0xe2, 0x82]) == 2)
        #expect(firstInvalidUTF8Offset(in: [0xc0, 0x80]) == 0)
    }

    @Test func consoleErrorIncludesNextStep() {
        let error = OrchestraError(.unavailable, "port 1 is taken", nextStep: "use another")
        #expect(error.consoleText == "port 1 is taken\n  → use another")
    }

    @Test func quotesShellArgumentsOnlyIfNeeded() {
        #expect(".build/debug/orchestra".shellQuoted == ".build/debug/orchestra")
        #expect("a b".shellQuoted == "'a b'")
        #expect("it's".shellQuoted == "'it'\\''s'")
        #expect("".shellQuoted == "''")
    }
}
