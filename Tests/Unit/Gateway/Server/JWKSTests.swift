import OrchestraCore
import Testing

@testable import OrchestraGateway

@Suite struct JWKSTests {
    private func keySet(_ key: JSONValue) async throws -> JWKS {
        try await JWKS(json: (["keys": [key]] as JSONValue).jsonBytes)
    }

    /// The example is from RFC 7515, appendix A.3.
    @Test func verifiesP256Example() async throws {
        let keys = try await keySet([
            "kty": "EC", "crv": "P-256", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
            "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0",
        ])
        let signed =
            "eyJhbGciOiJFUzI1NiJ9"
            + ".eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ"
        let signature = "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q"
        let token = try #require(UnverifiedJWT("\(signed).\(signature)"))
        #expect(await keys.verify(token)?["iss"] == "joe")
        let zeros = [UInt8](repeating: 0, count: 64).base64URL
        for forged in [zeros, String(signature.dropLast(2)), signature.replacing("Gaw", with: "Gax"), ""] {
            let token = try #require(UnverifiedJWT("\(signed).\(forged)"))
            #expect(await keys.verify(token) == nil)
        }
    }

    @Test(arguments: ["1e100", "[-1e308]", #"{"y":9223372036854775808}"#])
    func hugeNumberInAHeaderDoesNotTrap(value: String) async throws {
        let keys = try await keySet(SigningKey(.eddsa, id: "key").json)
        let header = Array(#"{"alg":"EdDSA","x":\#(value)}"#.utf8).base64URL
        let token = try #require(UnverifiedJWT("\(header).e30.AA"))
        #expect(await keys.verify(token) == nil)
    }

    @Test func rejectsInvalidKeys() async {
        let offCurve = JSONValue.string([UInt8](repeating: 1, count: 32).base64URL)
        let keys: [JSONValue] = [
            ["kty": "EC", "crv": "P-256", "x": offCurve, "y": offCurve],
            ["kty": "OKP", "crv": "Ed25519", "x": "AQID"],
            ["kty": "RSA", "n": .string([UInt8](repeating: 0xFF, count: 128).base64URL), "e": "AQAB"],
            ["kty": "RSA"], ["kty": "EC", "crv": "P-256"], ["kty": "oct", "k": "AQID"],
        ]
        for key in keys { await #expect(throws: OrchestraError.self) { try await keySet(key) } }
    }
}
