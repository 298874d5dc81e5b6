import Testing

@testable import OrchestraLocalRegistry

@Suite("RegistryMode")
struct RegistryModeTests {
    @Test("each mode permits only its own kinds of writes and registrations", arguments: RegistryMode.allCases)
    func permissions(mode: RegistryMode) {
        func isAllowed(_ body: () throws -> Void) -> Bool { (try? body()) != nil }
        #expect(isAllowed { try mode.expectWritable("s") } == [.readWrite, .import].contains(mode))
        #expect(isAllowed { try mode.expectRegistration(of: "s", specifiesID: false) } == (mode == .readWrite))
        #expect(isAllowed { try mode.expectRegistration(of: "s", specifiesID: true) } == (mode == .import))
    }

    @Test("a rejection has the code 42205 and includes the subject", arguments: RegistryMode.allCases)
    func rejection(mode: RegistryMode) {
        let error = #expect(throws: RegistryError.self) {
            try mode.expectRegistration(of: "orders", specifiesID: mode == .readWrite)
        }
        guard mode != .import || error != nil else { return }
        #expect(error?.code == 42205)
        #expect(error?.message.contains("'orders'") == true)
    }
}
