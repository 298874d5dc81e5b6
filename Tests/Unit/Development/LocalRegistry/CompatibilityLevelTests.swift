import OrchestraAvro
import Testing

@testable import OrchestraAvroRegistry
@testable import OrchestraLocalRegistry

@Suite("CompatibilityLevel")
struct CompatibilityLevelTests {
    func schema(_ fields: String) throws -> AvroSchema {
        try AvroSchema(parsing: #"{"type":"record","name":"R","fields":[\#(fields)]}"#)
    }

    let a = #"{"name":"a","type":"string"}"#
    let b = #"{"name":"b","type":"int"}"#
    let bWithDefault = #"{"name":"b","type":"int","default":0}"#

    @Test("BACKWARD checks that new readers read old data, and FORWARD that old readers read new data")
    func directions() throws {
        let old = try schema(a)
        let new = try schema(a + "," + b)
        let after = [(version: Int32(1), schema: old)]
        #expect(!CompatibilityLevel.backward.violations(to: new, after: after).isEmpty)
        #expect(CompatibilityLevel.forward.violations(to: new, after: after).isEmpty)
        #expect(!CompatibilityLevel.full.violations(to: new, after: after).isEmpty)
        #expect(CompatibilityLevel.none.violations(to: new, after: after).isEmpty)
        let back = [(version: Int32(1), schema: new)]
        #expect(CompatibilityLevel.backward.violations(to: old, after: back).isEmpty)
        #expect(!CompatibilityLevel.forward.violations(to: old, after: back).isEmpty)
    }

    @Test("only transitive levels check versions older than the latest")
    func transitive() throws {
        let versions = [
            (version: Int32(1), schema: try schema(a)), (version: Int32(2), schema: try schema(a + "," + bWithDefault)),
        ]
        let new = try schema(a + "," + b)
        #expect(CompatibilityLevel.backward.violations(to: new, after: versions).isEmpty)
        let violations = CompatibilityLevel.backwardTransitive.violations(to: new, after: versions)
        #expect(violations.contains("{oldSchemaVersion: 1}"), "\(violations)")
    }

    @Test("the first schema of a subject is always compatible", arguments: CompatibilityLevel.allCases)
    func first(level: CompatibilityLevel) throws {
        #expect(level.violations(to: try schema(a), after: []).isEmpty)
    }
}
