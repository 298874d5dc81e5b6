import OrchestraCore
import OrchestraSummarizer
import OrchestraTestSupport
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

@Suite("The extractive summarizer")
struct SummarizerTests {
    private let summarizer = ExtractiveSummarizer()

    static let article = sampleArticle

    private static func sentences(in text: String) -> [String] {
        var sentences: [String] = []
        TextSegmentation.forEachSentence(in: text) { sentences.append(String($0)) }
        return sentences
    }

    @Test("selects informative whole sentences and keeps their order")
    func article() {
        let summary = summarizer.summarize(Self.article)
        let sentences = Self.sentences(in: summary)
        #expect((2...6).contains(sentences.count))
        var rest = Self.article[...]
        for sentence in sentences {
            guard let place = rest.firstRange(of: sentence) else {
                Issue.record("\"\(sentence)\" is not in the rest of the text")
                return
            }
            rest = rest[place.upperBound...]
        }
        #expect(summary.contains("The city council voted on Tuesday"))
        #expect(!summary.contains("hats"))
    }

    @Test("the same text gives the same summary")
    func deterministic() {
        let summaries = Set((0..<5).map { _ in summarizer.summarize(Self.article) })
        #expect(summaries.count == 1)
    }

    @Test(
        "reports an empty text", arguments: ["", " ", "\n\n\t\n", "\0\0", "\u{FEFF}"])
    func empty(_ text: String) {
        #expect(summarizer.summarize(text) == "The text is empty: there is nothing to summarize.")
    }

    @Test("reports a text without words and includes an excerpt")
    func emoji() {
        let summary = summarizer.summarize(String(repeating: "😀👩‍👩‍👧‍👦🇩🇪", count: 1000))
        #expect(summary.hasPrefix("The text has no words to summarize: 😀👩‍👩‍👧‍👦🇩🇪"))
        #expect(summary.count < 200)
        #expect(summarizer.summarize("?!").hasPrefix("The text has no words"))
        #expect(summarizer.summarize("---\n\n===\n").hasPrefix("The text has no words"))
    }

    @Test(
        "summarizes a text that has only stop words",
        arguments: [("One. Two.", "One."), ("I am.", "I am."), ("7", "7")])
    func stopWords(_ text: String, _ summary: String) {
        #expect(summarizer.summarize(text) == summary)
    }

    @Test("removes NUL and other control characters")
    func controlCharacters() {
        let summary = summarizer.summarize("First\0 part\u{1} of it. Second\u{7f} part.")
        #expect(summary == "First part of it.")
    }

    @Test(
        "every text has a summary within the limit",
        arguments: [
            "One word", String(repeating: "word ", count: 20_000), String(repeating: "x", count: 50_000),
            String(repeating: "句子没有尽头", count: 5000), String(repeating: "e\u{301}\u{327}", count: 5000),
            "a" + String(repeating: "\u{301}", count: 50_000), String(repeating: "[a](", count: 10_000),
            String(repeating: "```\n", count: 999), String(repeating: ". ", count: 10_000),
            String(repeating: "| a | b |\n", count: 500), String(repeating: "# H\n", count: 500),
            String(repeating: "let x = f(y);\n", count: 500), "\r\r\n\n\r" + String(repeating: "line\r\n", count: 500),
            String(repeating: "ก", count: 5000), String(repeating: "👨‍👩‍👧‍👦 word ", count: 3000),
        ])
    func limits(_ text: String) {
        let summary = summarizer.summarize(text)
        #expect(!summary.isEmpty)
        #expect(summary.count <= 801)
        #expect(summary.utf8.count <= 17_000)
    }

    @Test(
        "sentences are found in many languages",
        arguments: [
            ("He said \"Stop!\" Then he left.", ["He said \"Stop!\"", "Then he left."]),
            (
                "It costs 3.14 dollars. See example.com for more.",
                ["It costs 3.14 dollars.", "See example.com for more."]
            ),
            (
                "Mr. Fox met Dr. A. B. Cow, e.g. at noon. They ate.",
                ["Mr. Fox met Dr. A. B. Cow, e.g. at noon.", "They ate."]
            ),
            ("Wirklich? Ja! Das ist z.B. gut. Ende.", ["Wirklich?", "Ja!", "Das ist z.B. gut.", "Ende."]),
            ("今天天气很好。我们去公园！你来吗？", ["今天天气很好。", "我们去公园！", "你来吗？"]),
            ("彼は「行こう。」と言った。終わり。", ["彼は「行こう。」", "と言った。", "終わり。"]),
            ("यह पहला वाक्य है। यह दूसरा है।", ["यह पहला वाक्य है।", "यह दूसरा है।"]),
            ("هل أنت هنا؟ نعم. شكرا", ["هل أنت هنا؟", "نعم.", "شكرا"]),
            ("Привет. Как дела? Хорошо…", ["Привет.", "Как дела?", "Хорошо…"]),
            ("¿Qué? ¡Nada! «Bien.» Fin.", ["¿Qué?", "¡Nada!", "«Bien.»", "Fin."]),
            ("Wait... what happened? no idea", ["Wait... what happened? no idea"]),
        ])
    func segmentation(_ text: String, _ expected: [String]) {
        #expect(Self.sentences(in: text) == expected)
    }

    @Test(
        "selects the first sentence of the short texts in the documentation and the chaos tests",
        arguments: [
            ("Kafka is a log.", " Grains are actors. Agents do the work."),
            ("Token 7-12 marks this text.", " It was posted while processes die. All of it must complete."),
        ])
    func firstSentence(_ first: String, _ rest: String) {
        #expect(summarizer.summarize(first + rest) == first)
    }

    @Test("reads only the first mebibyte")
    func inputLimit() {
        let text = "Start." + String(repeating: " ", count: 1 << 20) + String(repeating: "Ants like ants. ", count: 9)
        #expect(summarizer.summarize(text) == "Start.")
    }

    @Test("summarizes a text of only code")
    func code() {
        let summary = summarizer.summarize(
            "int main() {\n  return compute(1, 2);\n}\nint compute(int a, int b) {\n  return a + b;\n}\n")
        #expect(summary.contains("compute"))
    }

    @Test("summarizes one megabyte within the time limit")
    func large() {
        let text = String(repeating: Self.article + "\n\n", count: 1_100_000 / Self.article.utf8.count)
        #expect(text.utf8.count > 1_000_000)
        var summary = ""
        let time = threadCPUTime { summary = summarizer.summarize(text) }
        // The limit is for debug builds.
        #expect(time < .seconds(20))
        #expect(summary.contains("bridge"))
    }

    @Test("the local model summarizes the prompt's input within its token limit")
    func localModel() async throws {
        var kernel = Kernel(chatCompletion: ExtractiveSummaryModel())
        for plugin in try EmbeddedPrompts.plugins() { kernel.add(plugin) }
        let result = try await kernel.invoke("Text", "Summarize", arguments: ["input": .string(Self.article)])
        #expect(result.model == "local")
        #expect(result.text == ExtractiveSummarizer(maximumLength: 1200).summarize(Self.article))
        let nothing = try await kernel.invoke("Text", "Summarize", arguments: ["input": ""])
        #expect(nothing.text == "The text is empty: there is nothing to summarize.")
        let long = try await kernel.invoke(
            "Text", "Summarize", arguments: ["input": .string(Self.article)], settings: ExecutionSettings(maxTokens: 20)
        )
        #expect(long.text.count <= 81)
    }
}
