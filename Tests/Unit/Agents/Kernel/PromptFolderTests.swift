import Foundation
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

@Suite("Prompt folders")
struct PromptFolderTests {
    @Test("the built-in prompts equal the files in Prompts/")
    func embedded() throws {
        for prompt in EmbeddedPrompts.all {
            let folder = projectRoot.appending(path: "Prompts/\(prompt.plugin)/\(prompt.function)")
            let skprompt = try String(contentsOf: folder.appending(path: "skprompt.txt"), encoding: .utf8)
            let configuration = try String(contentsOf: folder.appending(path: "config.json"), encoding: .utf8)
            #expect(skprompt == prompt.skprompt)
            #expect(configuration.trimmingWhiteSpace() == prompt.configuration.trimmingWhiteSpace())
        }
        let files = try PromptFolder.plugins(in: projectRoot.appending(path: "Prompts").path)
        #expect(
            Set(files.flatMap { plugin in plugin.functions.map { "\(plugin.name).\($0.name)" } })
                == Set(EmbeddedPrompts.all.map { "\($0.plugin).\($0.function)" }))
    }

    @Test("a folder replaces a built-in prompt")
    func override() async throws {
        let chat = ScriptedChat(.text("ok"))
        try await withFolder(["Text/Summarize/skprompt.txt": "Kurz: {{$input}}"]) { folder in
            var kernel = Kernel(chatCompletion: chat)
            for plugin in try EmbeddedPrompts.plugins() { kernel.add(plugin) }
            try kernel.addPlugins(inFolder: folder)
            _ = try await kernel.invoke("Text", "Summarize", arguments: ["input": "abc"])
        }
        #expect(chat.requests.first?.messages == [.user("Kurz: abc")])
    }

    @Test("parses every key of config.json")
    func configuration() throws {
        let configuration = try PromptConfiguration(
            parsing: """
                {"schema": 1, "type": "completion", "name": "Translate", "description": "d",
                 "input_variables": [
                   {"name": "input", "is_required": true},
                   {"name": "language", "default": "French", "json_schema": "{\\"type\\":\\"string\\"}"},
                   {"name": "raw", "allow_dangerously_set_content": true}],
                 "output_variable": {"description": "o"},
                 "execution_settings": {
                   "default": {"model_id": "m", "temperature": 0.5, "top_p": 1, "max_tokens": 10, "seed": 7,
                     "stop_sequences": ["END"], "response_format": "json_object", "presence_penalty": 0.1,
                     "function_choice_behavior": {"type": "required", "functions": ["a.b"], "maximum_rounds": 3}},
                   "other": {}}}
                """, file: "config.json")
        #expect(configuration.name == "Translate")
        #expect(configuration.inputVariables.map(\.isRequired) == [true, false, false])
        #expect(configuration.inputVariables[1].defaultValue == "French")
        #expect(configuration.inputVariables[2].allowsMarkup)
        let settings = try #require(configuration.executionSettings["default"])
        #expect(settings.model == "m")
        #expect(settings.temperature == 0.5)
        #expect(settings.maxTokens == 10)
        #expect(settings.stopSequences == ["END"])
        #expect(settings.other == ["presence_penalty": 0.1])
        #expect(settings.functionChoice == FunctionChoice(.required, functions: ["a.b"], maximumRounds: 3))
    }

    @Test(
        "errors name the file, the key and the allowed values",
        arguments: [
            ("{", "p/config.json: Invalid JSON"),
            ("[]", "p/config.json: Expected an object, but found an array"),
            (#"{"temprature": 1}"#, "temprature: Unknown key. The allowed keys are name, description"),
            (#"{"template_format": "liquid"}"#, #"template_format: Expected "semantic-kernel", but found "liquid""#),
            (#"{"name": "a b"}"#, "name: Expected one or more of A-Z a-z 0-9 _, but found"),
            (#"{"description": 1}"#, "description: Expected a string, but found a number"),
            (#"{"input_variables": {}}"#, "input_variables: Expected an array of objects"),
            (#"{"input_variables": [{}]}"#, "input_variables[0].name: Expected one or more of"),
            (#"{"input_variables": [{"name":"a"},{"name":"A"}]}"#, "input_variables[1].name: The variable"),
            (#"{"input_variables": [{"name":"a","is_required":"yes"}]}"#, "is_required: Expected true or false"),
            (
                #"{"execution_settings": {"default": {"temperature": "hot"}}}"#,
                #"execution_settings.default.temperature: Expected a number from 0 to 2, but found "hot""#
            ),
            (#"{"execution_settings": {"default": {"temperature": 3}}}"#, "Expected a number from 0 to 2, but found 3"),
            (#"{"execution_settings": {"default": {"max_tokens": 0}}}"#, "max_tokens: Expected an integer from 1 to"),
            (
                #"{"execution_settings": {"default": {"stop_sequences": [1]}}}"#,
                "stop_sequences: Expected an array of strings"
            ),
            (#"{"execution_settings": {"default": {"response_format": "xml"}}}"#, "response_format: Expected \"text\""),
            (
                #"{"execution_settings": {"default": {"function_choice_behavior": {"type": "maybe"}}}}"#,
                #"function_choice_behavior.type: Expected "auto", "required" or "none", but found "maybe""#
            ),
        ])
    func invalidConfiguration(_ json: String, _ message: String) {
        #expect {
            try PromptConfiguration(parsing: json, file: "p/config.json")
        } throws: { error in
            let error = error as? KernelError
            return error?.code == .badPromptFolder && error?.message.hasPrefix("p/config.json: ") == true
                && error?.message.contains(message) == true
        }
    }

    @Test("rejects invalid folders")
    func folders() async throws {
        let cases: [(files: [String: String], message: String)] = [
            ([:], "The folder contains no plugins"),
            (["A/x.txt": ""], "A: The plugin's folder contains no functions"),
            (["A/B/config.json": "{}"], "A/B/skprompt.txt is missing"),
            (["A b/C/skprompt.txt": ""], "A b: The folder's name is not a valid"),
            (["A/B/skprompt.txt": "{{$}}"], "A/B/skprompt.txt: Invalid block {{$}} on line 1"),
            (
                ["A/B/skprompt.txt": String(repeating: "x", count: PromptFolder.maximumFileSize + 1)],
                "bytes, but the limit is"
            ),
        ]
        for (files, message) in cases {
            try await withFolder(files) { folder in
                let error = await errorOf { () async throws(KernelError) in try PromptFolder.plugins(in: folder) }
                #expect(error?.code == .badPromptFolder)
                #expect(error?.message.contains(message) == true, "\(String(describing: error)) lacks \(message)")
            }
        }
        let error = await errorOf { () async throws(KernelError) in try PromptFolder.plugins(in: "/nowhere/at/all") }
        #expect(error?.message == "/nowhere/at/all: The folder cannot be read.")
    }

    private func withFolder(_ files: [String: String], _ body: (String) async throws -> Void) async throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let folder = temporary.url
        for (name, text) in files {
            let file = folder.appending(path: name)
            try FileManager.default.createDirectory(
                at: file.deletingLastPathComponent(), withIntermediateDirectories: true)
            try Data(text.utf8).write(to: file)
        }
        try await body(folder.path)
    }
}
