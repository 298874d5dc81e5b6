import Testing

@testable import OrchestraWorkflows

@Suite struct PayloadDigestTests {
    /// A repeated start is recognized by its stored digest, so the digest must be the same in every version.
    @Test func digestOfJSONNeverChanges() {
        let payload = Payload(text: #"{"\n": true, "\"": "a\/\u0008", "A": [1.0, 2.50, null, {}]}"#, isJSON: true)
        // The hashed JSON is {"A":[1,2.5,null,{}],"\"":"a/\b","\n":true}.
        #expect(payload.digest(of: "w") == "5ac7fcf79bab81ce98478c8402ec34024f363ce4707937b5392eddffbeba4539")
    }
}
