import Crypto
import Foundation
import OrchestraCOpenSSL
import OrchestraCore

@testable import OrchestraGateway

/// The private key of a token issuer. It signs with OpenSSL, so that the tests do not depend on the library that
/// verifies.
final class SigningKey: Sendable {
    let algorithm: JWKS.Algorithm
    let id: String
    nonisolated(unsafe) private let key: OpaquePointer

    init(_ algorithm: JWKS.Algorithm, id: String) {
        self.algorithm = algorithm
        self.id = id
        let kind =
            switch algorithm {
            case .rs256: EVP_PKEY_RSA
            case .es256: EVP_PKEY_EC
            case .eddsa: EVP_PKEY_ED25519
            }
        let context = EVP_PKEY_CTX_new_id(kind, nil)!
        defer { EVP_PKEY_CTX_free(context) }
        EVP_PKEY_keygen_init(context)
        if algorithm == .es256 { EVP_PKEY_CTX_set_ec_paramgen_curve_nid(context, NID_X9_62_prime256v1) }
        var key: OpaquePointer?
        precondition(EVP_PKEY_generate(context, &key) == 1)
        self.key = key!
    }

    deinit { EVP_PKEY_free(key) }

    /// The public key as a JSON Web Key.
    var json: JSONValue {
        var info = [UInt8](repeating: 0, count: 1_024)
        let count = info.withUnsafeMutableBufferPointer { buffer in
            var next = buffer.baseAddress
            return Int(i2d_PUBKEY(key, &next))
        }
        let bytes = info[..<count]
        let members: [String: JSONValue] =
            switch algorithm {
            case .rs256: ["kty": "RSA", "n": .string(modulus.base64URL), "e": "AQAB"]
            case .es256:
                [
                    "kty": "EC", "crv": "P-256", "x": .string(Array(bytes.suffix(64).prefix(32)).base64URL),
                    "y": .string(Array(bytes.suffix(32)).base64URL),
                ]
            case .eddsa: ["kty": "OKP", "crv": "Ed25519", "x": .string(Array(bytes.suffix(32)).base64URL)]
            }
        return .object(members.merging(["kid": .string(id)]) { $1 })
    }

    private var modulus: [UInt8] {
        var number: OpaquePointer?
        EVP_PKEY_get_bn_param(key, "n", &number)
        defer { BN_free(number) }
        var bytes = [UInt8](repeating: 0, count: 256)
        BN_bn2bin(number, &bytes)
        return bytes
    }

    /// Returns a signed token. The members of `header` override the default header, and `null` removes a member.
    func token(_ claims: [String: JSONValue], header: [String: JSONValue] = [:]) -> String {
        let usual: [String: JSONValue] = ["alg": .string(algorithm.rawValue), "kid": .string(id), "typ": "JWT"]
        let members = usual.merging(header) { $1 }.filter { $0.value != .null }
        let text = [members, claims].map { JSONValue.object($0).jsonBytes.base64URL }.joined(separator: ".")
        return "\(text).\(sign(Array(text.utf8)).base64URL)"
    }

    private func sign(_ message: [UInt8]) -> [UInt8] {
        let context = EVP_MD_CTX_new()!
        defer { EVP_MD_CTX_free(context) }
        EVP_DigestSignInit_ex(context, nil, algorithm == .eddsa ? nil : "SHA256", nil, nil, key, nil)
        var signature = [UInt8](repeating: 0, count: 512)
        var count = 512
        precondition(EVP_DigestSign(context, &signature, &count, message, message.count) == 1)
        guard algorithm == .es256 else { return Array(signature[..<count]) }
        // The DER signature has two integers of up to 33 bytes. A tag and a length precede each.
        let first = signature[4..<4 + Int(signature[3])]
        let second = signature[(first.endIndex + 2)..<count]
        return [first, second].flatMap { number in
            let digits = number.drop { $0 == 0 }
            return [UInt8](repeating: 0, count: 32 - digits.count) + digits
        }
    }
}

extension [UInt8] {
    var base64URL: String {
        Data(self).base64EncodedString().replacing("+", with: "-").replacing("/", with: "_").replacing("=", with: "")
    }
}
