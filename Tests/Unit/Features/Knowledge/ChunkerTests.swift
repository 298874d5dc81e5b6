import OrchestraCore
import Testing

@testable import OrchestraKnowledge

@Suite struct ChunkerTests {
    @Test func splitsAtHeadingsOutsideCode() throws {
        let text = """
            ---
            team: "payments"
            ---
            # Database
            Intro.

            ## Disk
            ```sh
            # not a heading

            df
            ```
            After.

            Locks
            -----
            Wait.
            """
        let chunker = try Chunker(text.replacing("\n", with: "\r\n"), name: "a/db.md")
        #expect(chunker.frontMatter == ["team": "payments"])
        #expect(chunker.chunks.map(\.title) == ["Database", "Database > Disk", "Database > Locks"])
        #expect(chunker.chunks.map(\.line) == [5, 8, 17])
        #expect(chunker.chunks[1].text == "```sh\n# not a heading\n\ndf\n```\nAfter.")
    }

    @Test func plainTextHasNoHeadings() throws {
        let chunks = try Chunker("# one\n\ntwo", name: "notes/a.txt").chunks
        #expect(chunks.map(\.text) == ["# one\n\ntwo"])
        #expect(chunks.map(\.title) == ["a.txt"])
    }

    @Test(arguments: ["word. ", "x", "猫", "👨‍👩‍👧", "line\n", "para\n\n", "\u{301}"])
    func longTextIsSplitWithoutLoss(_ unit: String) throws {
        let text = "a" + String(repeating: unit, count: 3_000)
        let chunks = try Chunker(text, name: "a.md").chunks
        func content(_ text: String) -> [UInt8] { text.utf8.filter { $0 > 0x20 } }
        #expect(chunks.allSatisfy { $0.text.utf8.count <= Chunker.maximumSize })
        #expect(chunks.flatMap { content($0.text) } == content(text))
        #expect(chunks.count <= text.utf8.count / 450 + 1)
    }

    @Test(.timeLimit(.minutes(5))) func frontMatterHasNoCommentsAndNoLongLines() throws {
        let long = "long: x" + String(repeating: " ", count: 200_000) + "y"
        let chunker = try Chunker("---\na: \"9\" # warm\nb: 9 # warm\nc: C#\n\(long)\n---\nText.", name: "a.md")
        #expect(chunker.frontMatter == ["a": "9", "b": "9", "c": "C#"])
    }

    @Test func aDocumentWithTooManySectionsIsRefused() {
        let text = String(repeating: "# a\nb\n", count: Chunker.maximumCount + 1)
        #expect(#expect(throws: OrchestraError.self) { try Chunker(text, name: "a.md") }?.code == .tooLarge)
    }
}
