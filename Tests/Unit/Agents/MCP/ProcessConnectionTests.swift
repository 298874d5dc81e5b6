import Foundation
import Logging
import OrchestraCore
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

/// Tests MCP servers that run as child processes. Each server is a small script that responds to the first request.
@Suite(.timeLimit(.minutes(5))) struct ProcessConnectionTests {
    /// Ignores SIGPIPE as nodes do, because a server can exit before it receives a request.
    init() { signal(SIGPIPE, SIG_IGN) }

    private func ask(_ command: String) async throws -> JSONValue {
        let connection = ProcessConnection(command, name: "test", logger: Logger(label: "test"))
        do {
            let answer = try await connection.exchange(
                MCPMessage(method: "tools/list", parameters: [:]), revision: "1", timeout: .seconds(20))
            await connection.close()
            return answer["result"] ?? .null
        } catch {
            await connection.close()
            throw error
        }
    }

    /// JSON strings may contain U+2028, U+2029 and U+0085 without escapes.
    @Test(arguments: [(#"\342\200\250"#, "\u{2028}"), (#"\342\200\251"#, "\u{2029}"), (#"\302\205"#, "\u{85}")])
    func unicodeLineBreaksDoNotSplitResponse(_ bytes: String, _ character: String) async throws {
        let script = #"read question; printf "{\"id\":1,\"result\":\"a\#(bytes)b\"}\n"; read rest"#
        #expect(try await ask("sh -c '\(script)'") == .string("a\(character)b"))
    }

    @Test(arguments: [
        #"WORD=hello sh -c 'read question; printf "{\"id\":1,\"result\":\"$WORD\"}\n"; read rest'"#,
        #"cd / && read question && WORD=hello && printf "{\"id\":1,\"result\":\"$WORD\"}\n" && read rest"#,
    ])
    func commandSupportsShellSyntax(_ command: String) async throws {
        #expect(try await ask(command) == "hello")
    }

    /// The test runner has variables of its own, which stand for the worker's secrets.
    @Test func serverInheritsOnlyBasicVariables() async throws {
        let script = #"""
            read question
            printf '{"id":1,"result":"%s"}\n' "$(env | grep -o '^[A-Za-z0-9_]*=' | tr '=\n' '  ')"
            read rest
            """#
        let answer = try await ask(script)
        let names = Set((answer.stringValue ?? "").split(separator: " ").map { String($0) })
        let basic: Set<String> = [
            "HOME", "LANG", "LC_ALL", "LC_CTYPE", "LOGNAME", "PATH", "SHELL", "SSL_CERT_DIR", "SSL_CERT_FILE", "TERM",
            "TMPDIR", "TZ", "USER",
        ]
        let setByShell: Set<String> = ["PWD", "OLDPWD", "SHLVL", "_"]
        let unexpected = names.subtracting(basic).subtracting(setByShell)
        #expect(names.contains("PATH"))
        #expect(unexpected.isEmpty)
    }

    @Test func serverReceivesTheVariablesThatItsCommandNames() {
        let worker = ["PATH": "/bin", "TOKEN": "1", "TOKEN_2": "2", "URL": "3", "OTHER": "4"]
        let command = "TOKEN_2=$TOKEN_2 server --url ${URL} --name OTHER $MISSING"
        let variables = ServerEnvironment.variables(for: command, from: worker)
        #expect(variables == ["PATH": "/bin", "TOKEN_2": "2", "URL": "3"])
    }

    @Test func reportsStandardErrorWhenServerExits() async throws {
        let error = await #expect(throws: OrchestraError.self) {
            try await ask("echo 'there is no such package' >&2; exit 3")
        }
        #expect(error?.message.contains("Standard error: there is no such package") == true, "\(error?.message ?? "")")
    }

    /// Python's SDK writes the id before the result, and TypeScript's writes it last.
    @Test(arguments: [
        (#"{"jsonrpc":"2.0","id":1,"result":""#, #""}"#), (#"{"result":""#, #"","jsonrpc":"2.0","id":1}"#),
    ])
    func anOversizedResponseFailsOnlyItsOwnRequest(start: String, end: String) async throws {
        let script = #"""
            read question
            printf '\#(start)'; head -c 17000000 /dev/zero | tr '\0' a; printf '\#(end)\n'
            read question
            printf '{"id":2,"result":"alive"}\n'
            read rest
            """#
        let connection = ProcessConnection(script, name: "test", logger: Logger(label: "test"))
        let message = MCPMessage(method: "tools/call", parameters: [:])
        let error = await #expect(throws: OrchestraError.self) {
            try await connection.exchange(message, revision: "1", timeout: .hours(1))
        }
        #expect(error?.code == .outcomeUnknown)
        #expect(try await connection.exchange(message, revision: "1", timeout: .seconds(20))["result"] == "alive")
        await connection.close()
    }

    @Test func standardErrorIsOnlyLoggedOnceAToolHasBeenCalled() async throws {
        let connection = ProcessConnection(
            "read question; echo 'the salary of Ada' >&2; exit 3", name: "test", logger: Logger(label: "test"))
        let message = MCPMessage(method: "tools/call", parameters: [:], name: "look_up")
        for code in [OrchestraError.Code.outcomeUnknown, .unavailable] {
            let error = await #expect(throws: OrchestraError.self) {
                try await connection.exchange(message, revision: "1", timeout: .seconds(20))
            }
            #expect(error?.code == code && error?.description.contains("salary") == false)
        }
        await connection.close()
    }

    @Test func respondsToPing() async throws {
        let script = #"""
            read question
            printf '{"jsonrpc":"2.0","id":"p","method":"ping"}\n'
            read answer
            case "$answer" in *'"id":"p","result":{}'*) printf '{"id":1,"result":"thanks"}\n' ;; esac
            read rest
            """#
        #expect(try await ask(script) == "thanks")
    }
}
