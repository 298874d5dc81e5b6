import OrchestraCore
import OrchestraMarkdown
import Testing

@Suite(.timeLimit(.minutes(5))) struct MarkdownTests {
    /// Returns a tree in a compact form, such as `p(a em(b))`.
    private func outline(_ node: JSONValue) -> String {
        if let nodes = node.arrayValue { return nodes.map(outline).joined() }
        guard let tag = node["tag"]?.stringValue else { return node.stringValue ?? "?" }
        return "\(tag)\(node["href"]?.stringValue.map { "<\($0)>" } ?? "")(\(outline(node["children"] ?? [])))"
    }

    @Test(arguments: [
        ("a *b* **c** `d` ~~e~~", "p(a em(b) strong(c) code(d) del(e))"),
        ("## T\n\n- a\n\n3. b", "h2(T)ul(li(p(a)))ol(li(p(b)))"),
        ("| a |\n|---|\n| b |", "table(tr(th(a))tr(td(b)))"),
        ("```js\n<b>\n```", "pre(<b>\n)"),
        ("[a](https://example.com)", "p(a<https://example.com>(a))"),
    ])
    func parsesCommonElements(text: String, expected: String) {
        #expect(outline(Markdown.parse(text).json) == expected)
    }

    @Test(arguments: [
        ("<script>alert(1)</script>", "p(<script>alert(1)</script>\n)"),
        ("a <img src=x onerror=b>", "p(a <img src=x onerror=b>)"),
        ("[a](javascript:alert(1))", "p(span(a))"),
        ("[a](JaVa&#x73;cript:alert(1))", "p(span(a))"),
        ("[a](data:text/html,x) [b](//example.com) [c](/v1/me)", "p(span(a) span(b) span(c))"),
        ("![cat](https://example.com/cat.png)", "p(a<https://example.com/cat.png>(Image: cat))"),
    ])
    func neutralizesActiveContent(text: String, expected: String) {
        #expect(outline(Markdown.parse(text).json) == expected)
    }

    @Test func returnsLargeAndDeeplyNestedTextUnparsed() {
        for text in [String(repeating: "*a* ", count: 10_000), String(repeating: ">", count: 5_000) + "a"] {
            #expect(Markdown.parse(text) == [.string(text)])
        }
    }

    @Test func doesNotParseADeepListWithManyLines() {
        let text = String(repeating: "- ", count: 8_000) + "a" + String(repeating: "\n", count: 16_000)
        // The parser would need ten seconds of processor time.
        #expect(ContinuousClock().measure { _ = Markdown.parse(text) } < .seconds(2))
    }

    @Test func doesNotExpandAWideTableWithShortRows() {
        let header = String(repeating: "a|", count: 2_000) + "\n" + String(repeating: "-|", count: 2_000) + "\n"
        let text = header + String(repeating: "x\n", count: 5_000)
        #expect(Markdown.parse(text).json.jsonBytes.count < 10 * text.utf8.count)
    }

    @Test func doesNotRepeatALongURLForEachReference() {
        let text =
            "[a]: http://" + String(repeating: "x", count: 1_990) + "\n\n" + String(repeating: "[][a]", count: 6_000)
        #expect(Markdown.parse(text).json.jsonBytes.count < 10 * text.utf8.count)
    }
}
