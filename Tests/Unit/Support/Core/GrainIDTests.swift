import OrchestraCore
import Testing

@Suite struct GrainIDTests {
    @Test func roundTripsThroughDescription() throws {
        for key in ["a", "a/b/c", "with space", "ключ", "\u{301}x", "\u{200D}/x", String(repeating: "k", count: 512)] {
            let id = try GrainID(type: "workflow", key: key)
            #expect(try GrainID(parsing: id.description) == id)
        }
    }

    @Test func comparesKeysByBytes() throws {
        let composed = try GrainID(type: "workflow", key: "caf\u{E9}")
        let decomposed = try GrainID(type: "workflow", key: "cafe\u{301}")
        #expect(composed != decomposed, "Kafka treats these as different keys.")
        #expect(Set([composed, decomposed]).count == 2)
    }

    @Test func tenantOwnsAllKeysWithItsPrefix() throws {
        let tenant = try #require(Tenant("acme"))
        for name in ["order", "\u{301}x", "~", "~other~x"] {
            let key = tenant.key(name)
            #expect(tenant.owns(key) && !Tenant.none.owns(key))
            #expect(tenant.key(key) == key)
            #expect(Tenant(owning: key) == tenant)
        }
        #expect(Tenant(owning: "order") == Tenant.none && Tenant.none.owns("order"))
    }

    @Test(arguments: ["", String(repeating: "k", count: 513), "nul\0inside", String(repeating: "é", count: 257)])
    func rejectsInvalidKeys(key: String) {
        let error = #expect(throws: OrchestraError.self) { try GrainID(type: "workflow", key: key) }
        #expect(error?.code == .invalidArgument)
    }

    @Test(arguments: ["", "with space", "ключ", "a/b", String(repeating: "t", count: 101)])
    func rejectsInvalidTypes(name: String) {
        let error = #expect(throws: OrchestraError.self) { try GrainType(name) }
        #expect(error?.code == .invalidArgument)
    }

    @Test(arguments: ["", "noslash", "/key", "type/"])
    func rejectsMalformedIDs(text: String) {
        #expect(throws: OrchestraError.self) { try GrainID(parsing: text) }
    }
}
