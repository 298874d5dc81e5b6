import Orchestra
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests that an application's properties are used with or without a type annotation.
@Suite struct ApplicationPartsTests {
    struct Note: Grain, Codable {
        static let type: GrainType = "note"
        static let handlers = Handlers<Self> {}
    }

    struct Nothing: Workflow {
        func run(_ context: WorkflowContext) -> Int { 0 }
    }

    struct Inferred: OrchestraApplication {
        static let grains = [Note.self]
        static let workflows = [Nothing.self]
        static let model = ExtractiveSummaryModel()
    }

    struct Empty: OrchestraApplication {}

    struct Mistaken: OrchestraApplication {
        static let model = "gpt-4o"
    }

    @Test func usesPropertiesWithInferredTypes() throws {
        let application = try Orchestra(Inferred.self)
        #expect(application.model is ExtractiveSummaryModel && application.ownWorkflows.count == 1)
        #expect(application.grains.contains { $0.type == Note.type })
        #expect(try Orchestra(Empty.self).model == nil)
    }

    @Test func rejectsPropertyWithWrongType() {
        #expect(throws: OrchestraError.self) { try Orchestra(Mistaken.self) }
    }
}
