import Foundation
import Orchestra

/// A grain that crashes its process or blocks its thread when it receives a specific text, to simulate a bug.
struct Fragile: Grain, Codable {
    static let type: GrainType = "fragile"
    var count = 0

    struct Hear: GrainCommand {
        typealias Reply = Int
        var word: String
    }

    struct Count: GrainQuery {
        typealias Reply = Int
    }

    static let handlers = Handlers<Self> {
        Command(Hear.self) { fragile, hear, _ in
            // The trigger is a phrase that tests with random input do not generate.
            if hear.word == "end your process" { fatalError("Crashing on purpose for a test.") }
            let file = String(hear.word.trimmingPrefix("be slow while "))
            if file != hear.word, FileManager.default.fileExists(atPath: file) { Thread.sleep(forTimeInterval: 1) }
            fragile.count += 1
            return fragile.count
        }
        Query(Count.self) { fragile, _ in fragile.count }
    }
}

/// A workflow that sends a one-way command to ``Fragile``. The command stays in Kafka until a silo has handled it.
struct Telling: Workflow {
    var word: String

    func run(_ context: WorkflowContext) async throws -> String {
        try await context.tell(Fragile.self, key: "f", Fragile.Hear(word: word), step: "word")
        return "told"
    }
}
