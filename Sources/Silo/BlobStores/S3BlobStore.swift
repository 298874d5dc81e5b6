import Crypto
package import OrchestraCore
package import OrchestraGrains
import OrchestraHTTPClient

/// A blob store in a bucket of Amazon S3 or a compatible server. libcurl signs the requests.
package struct S3BlobStore: BlobStore {
    /// The failure of one attempt at a request.
    private struct Failure: Error {
        var reason: String
        var isTransient: Bool
    }

    private static let maximumRetries = 2

    /// The URL that a key is appended to. It ends with a slash.
    private let base: String
    private let signature: HTTPRequest.AWSSignature?
    private let sessionToken: String?
    private let http = HTTPClient(HTTPClient.Configuration(maximumResponseSize: 128 << 20))

    /// Creates a store.
    ///
    /// - Parameters:
    ///   - location: The bucket's name, optionally followed by a slash and a prefix for all keys.
    ///   - endpoint: The URL of a compatible server, which is addressed by path, or `nil` for Amazon S3.
    ///   - region: The bucket's region.
    ///   - credentials: The access key and the secret key, or `nil` to send unsigned requests.
    ///   - sessionToken: The token of temporary credentials.
    package init(
        location: String, endpoint: String?, region: String, credentials: (accessKey: String, secretKey: String)?,
        sessionToken: String? = nil
    ) {
        let parts = location.split(separator: "/").map(String.init)
        let bucket = parts.first ?? ""
        // Amazon's certificate does not cover a bucket's host name if the bucket's name has a dot.
        let server =
            endpoint?.withoutTrailingSlashes ?? (bucket.contains(".") ? "https://s3.\(region).amazonaws.com" : nil)
        let root = server.map { "\($0)/\(bucket)" } ?? "https://\(bucket).s3.\(region).amazonaws.com"
        base = ([root] + parts.dropFirst()).joined(separator: "/") + "/"
        signature = credentials.map { .init(region: region, accessKey: $0.accessKey, secretKey: $0.secretKey) }
        self.sessionToken = sessionToken
    }

    package var description: String { Secrets.hidingCredentials(in: base) }

    package func write(_ bytes: [UInt8], to key: ObjectKey) async throws(OrchestraError) {
        _ = try await send("PUT", key, body: bytes)
    }

    package func read(_ key: ObjectKey) async throws(OrchestraError) -> [UInt8]? { try await send("GET", key) }
    package func contains(_ key: ObjectKey) async throws(OrchestraError) -> Bool { try await send("HEAD", key) != nil }
    package func delete(_ key: ObjectKey) async throws(OrchestraError) { _ = try await send("DELETE", key) }

    /// Sends a request, and returns the response body or `nil` if the object does not exist.
    private func send(_ method: String, _ key: ObjectKey, body: [UInt8] = []) async throws(OrchestraError) -> [UInt8]? {
        var request = HTTPRequest(method: method, url: base + key.path, body: body, timeout: .minutes(5))
        // The server verifies the body against this digest.
        request.headers = [("x-amz-content-sha256", Hexadecimal.text(of: SHA256.hash(data: body)))]
        if method == "PUT" { request.headers.append(("Content-Type", "application/octet-stream")) }
        if let sessionToken { request.headers.append(("x-amz-security-token", sessionToken)) }
        request.awsSignature = signature
        let backoff = Backoff(minimum: .milliseconds(200), maximum: .seconds(2))
        do throws(Failure) {
            return try await retry(backoff) { () async throws(Failure) -> [UInt8]? in
                try await attempt(request, method: method)
            } delay: { failure, backoff in
                failure.isTransient && backoff.failures < S3BlobStore.maximumRetries ? backoff.next() : nil
            }
        } catch {
            throw OrchestraError(
                .unavailable, "A \(method) request to the blob store at \(self) failed: \(error.reason)",
                nextStep: "Check that the bucket exists, and check blobs.url and the blobs.s3.* settings.")
        }
    }

    private func attempt(_ request: HTTPRequest, method: String) async throws(Failure) -> [UInt8]? {
        let response: HTTPResponse
        do throws(HTTPError) {
            response = try await http.send(request)
        } catch {
            throw Failure(reason: error.message, isTransient: error.isRetriable)
        }
        if (200..<300).contains(response.status) { return response.body }
        let text = String(decoding: response.body.prefix(2_000), as: UTF8.self)
        let code = text.firstMatch(of: /<Code>(\w+)<\/Code>/).map { String($0.1) }
        if response.status == 404, method != "PUT", code != "NoSuchBucket" { return nil }
        throw Failure(
            reason: "status \(response.status)\(code.map { " (\($0))" } ?? "")", isTransient: response.status >= 500)
    }
}
