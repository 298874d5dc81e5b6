// The code of docs/guides/attachments-and-blobs.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

func sendPhoto(_ chat: ConversationReference, bytes: [UInt8]) async throws {
    let photo = Attachment(data: bytes, mediaType: "image/png", name: "vase.png")
    let answer = try await chat.send("Is this vase damaged?", attachments: [photo])
    _ = answer
}

struct CountLines: Tool {
    static let description = "Counts the lines of an attached file."
    static let parameters = [ToolParameter("id", "The id of the attachment.")]
    var id: String

    func policy() -> ToolPolicy { .readOnly }

    func run(_ context: ToolContext) async throws -> Int {
        guard let file = try await context.attachments().first(where: { $0.blobID == id }) else {
            throw ToolError("This conversation has no attachment \(id).")
        }
        return try await context.cluster.download(file).count { $0 == UInt8(ascii: "\n") }
    }
}

struct DrawChart: Tool {
    static let description = "Draws the sales of a year."
    var year: Int

    func policy() -> ToolPolicy { .readOnly }

    func run(_ context: ToolContext) async throws -> MessageContent {
        let chart = Attachment(data: try await charts.png(year: year), mediaType: "image/png")
        return MessageContent([.text("Sales by month:"), .image(chart)])
    }
}
