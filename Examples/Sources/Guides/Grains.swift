// The code of docs/guides/grains.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

func callGrain(_ cluster: OrchestraClient) async throws {
    let visits = try cluster.grain(Counter.self, key: "visits")
    let total = try await visits.send(Counter.Add(amount: 3), requestID: "invoice-9")
    let current = try await visits.query(Counter.Read()).value
    _ = (total, current)
}

func callGrainFromWorkflow(_ context: WorkflowContext) async throws {
    let total = try await context.send(Counter.self, key: "visits", Counter.Add(amount: 1), step: "count")
    try await context.tell(Counter.self, key: "orders", Counter.Add(amount: 1), step: "count order")
    let current = try await context.query(Counter.self, key: "visits", Counter.Read(), step: "read")
    _ = (total, current)
}

extension StreamName where Event == DocumentSummarized {
    static var documentSummaries: StreamName<DocumentSummarized> { StreamName(topic: "document-summaries") }
}

/// Counts the summarized documents of one folder by consuming the stream `document-summaries`.
struct Shelf: Grain, Codable {
    static let type: GrainType = "shelf"
    var documents = 0
    var latest = ""

    struct Read: GrainQuery {
        typealias Reply = Shelf
    }

    static let handlers = Handlers<Self> {
        On(.documentSummaries) { shelf, event, _ in
            shelf.documents += 1
            shelf.latest = event.summary
        }
        Query(Read.self) { shelf, _ in shelf }
    }
}
