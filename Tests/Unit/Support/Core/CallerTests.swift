import OrchestraCore
import Testing

@Suite struct CallerTests {
    @Test func anIdentitySurvivesEncoding() throws {
        let caller = Caller(tenant: "acme", user: "ada \"l\"", groups: ["a", "b"], claims: ["n": [1, nil]])
            .changing {
                $0.keyID = "k"
                $0.permissions = [.read]
                $0.isDirect = true
            }.addingRequesters(["acme/bob"])
        #expect(try Caller(encoded: caller.encoded) == caller)
        #expect(try Caller(encoded: Caller.anonymous.recorded) == .anonymous)
    }

    @Test(arguments: ["", "[]", #"{"authentication":"other"}"#]) func rejectsMalformedIdentity(text: String) {
        #expect(throws: OrchestraError.self) { try Caller(encoded: text) }
    }

    @Test func ownersDifferByTenantCredentialAndBytes() {
        let ada = Caller(tenant: "acme", user: "ad\u{E9}")
        let others = [
            Caller(user: "ad\u{E9}").visiting("~acme~w"), Caller(tenant: "acme", user: "ade\u{301}"),
            ada.changing { $0.authentication = .key },
        ]
        #expect(Set((others + [ada]).map(\.ownerID)).count == 4)
    }

    @Test func timesStayWithinRFC3339() {
        #expect(Timestamp(rfc3339: "9999-12-31T23:59:59-23:59") == nil)
        #expect(Timestamp(rfc3339: "0000-01-01T00:00:00+00:01") == nil)
        #expect(JSONValue.time(Timestamp(millisecondsSinceEpoch: .max)) == "9999-12-31T23:59:59.999Z")
    }
}
