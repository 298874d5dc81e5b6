import Orchestra
import OrchestraCore
import OrchestraNode
import OrchestraSilo
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests the example commands that `up` prints.
@Suite struct StartupBannerTests {
    private struct Article: Workflow {
        enum Tone: String, Codable { case calm, loud }
        struct Source: Codable { var url: String }
        var topic: String
        var length: Int
        var tone: Tone
        var sources: [Source]
        var note: String?
        func run(_ context: WorkflowContext) async throws -> String { topic }
    }

    @Test func suggestsApplicationWorkflowFirst() throws {
        let lines = try StartupBanner(Application(workflows: [Article.self]).assembledForNodes()).lines(
            directory: "", gateway: "http://g:1")
        let input = #"{"topic":"…","length":1,"tone":"calm","sources":[{"url":"…"}]}"#
        #expect(lines.contains { $0.hasSuffix("run --workflow Article --input '\(input)'") }, "\(lines)")
        // The suggested input must be decodable.
        _ = try MessageCoding.decode(Article.self, from: Bytes(input.utf8))
        #expect(
            try StartupBanner(Application().assembledForNodes()).lines(directory: "", gateway: "http://g:1").contains(
                "Summarize a text:"))
    }

    @Test func indentedJSONHasOneLinePerMember() throws {
        let value = try JSONValue(parsing: #"{"a":[1,{"b":"x"}],"c":{},"d":[]}"#)
        #expect(
            value.indentedText == """
                {
                  "a": [
                    1,
                    {
                      "b": "x"
                    }
                  ],
                  "c": {},
                  "d": []
                }
                """)
        #expect(try JSONValue(parsing: value.indentedText) == value)
    }
}
