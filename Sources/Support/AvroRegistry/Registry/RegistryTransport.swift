import Foundation
import OrchestraAvro
import OrchestraCore
import OrchestraHTTPClient

/// The HTTP layer of the schema registry client. It builds requests, retries them, and parses responses and errors.
struct RegistryTransport: Sendable {
    /// The failure of one attempt at a request.
    private struct Failure: Error {
        var reason: OrchestraError
        var isRetriable: Bool
    }

    private let configuration: SchemaRegistryClient.Configuration
    private let http: HTTPClient
    private let baseURL: String
    private let headers: [(name: String, value: String)]

    private static let mediaType = "application/vnd.schemaregistry.v1+json"

    init(_ configuration: SchemaRegistryClient.Configuration, http: HTTPClient) {
        self.configuration = configuration
        self.http = http
        baseURL = configuration.url.withoutTrailingSlashes
        var headers = [
            (name: "Accept", value: "\(RegistryTransport.mediaType), application/json"),
            (name: "Content-Type", value: RegistryTransport.mediaType),
        ]
        if let username = configuration.username {
            let credentials = Data("\(username):\(configuration.password ?? "")".utf8).base64EncodedString()
            headers.append((name: "Authorization", value: "Basic \(credentials)"))
        }
        self.headers = headers
    }

    /// Sends a request, retrying transient failures with backoff.
    ///
    /// - Parameter operation: A description of the operation for error messages, such as "register X as Y".
    /// - Returns: The body of the 2xx response.
    func call(
        _ method: String, _ path: String, body: JSONValue? = nil, operation: String
    ) async throws(OrchestraError) -> JSONValue {
        let request = HTTPRequest(
            method: method, url: baseURL + path, headers: headers, body: body?.jsonBytes ?? [],
            connectTimeout: configuration.connectTimeout, timeout: configuration.requestTimeout)
        let backoff = Backoff(minimum: configuration.initialBackoff)
        let response: HTTPResponse
        do throws(Failure) {
            response = try await retry(backoff) { () async throws(Failure) -> HTTPResponse in
                try await attempt(request, operation: operation)
            } delay: { failure, backoff in
                let delay = backoff.nextWithJitter()
                return failure.isRetriable && backoff.failures < configuration.maximumAttempts ? delay : nil
            }
        } catch {
            throw error.reason
        }
        return try RegistryTransport.parse(response, operation: operation)
    }

    private func attempt(_ request: HTTPRequest, operation: String) async throws(Failure) -> HTTPResponse {
        let response: HTTPResponse
        do throws(HTTPError) {
            response = try await http.send(request)
        } catch {
            let reason = OrchestraError(
                .unavailable, "Could not \(operation): \(error.message)",
                nextStep: "Check that the schema registry at \(RegistryTransport.redacted(baseURL)) is running.",
                cause: error)
            throw Failure(reason: reason, isRetriable: error.isRetriable)
        }
        guard 200..<300 ~= response.status else {
            throw Failure(
                reason: error(response, operation: operation),
                isRetriable: RegistryTransport.isRetriable(response.status))
        }
        return response
    }

    private static func isRetriable(_ status: Int) -> Bool { status >= 500 || status == 429 || status == 408 }

    private func error(_ response: HTTPResponse, operation: String) -> OrchestraError {
        let text = String(decoding: response.body.prefix(2000), as: UTF8.self)
        let json = try? JSONValue(parsing: response.body)
        var detail = text.isEmpty ? "status \(response.status)" : "status \(response.status): \(text)"
        if case .string(let message) = json?["message"] {
            detail = message
            if case .number(let code) = json?["error_code"] { detail += " (\(code))" }
        }
        let message = "Could not \(operation). The schema registry returned an error: \(detail)"
        switch response.status {
        case 401, 403:
            return OrchestraError(
                .badConfiguration, message, nextStep: "Check the username and password for the schema registry.")
        case 404: return OrchestraError(.notFound, message)
        case 409:
            return OrchestraError(
                .conflict, message,
                nextStep: "Change the schema so that it can read existing data. For example, give new fields defaults.")
        case let status where RegistryTransport.isRetriable(status): return OrchestraError(.unavailable, message)
        default: return OrchestraError(.invalidArgument, message)
        }
    }

    private static func parse(_ response: HTTPResponse, operation: String) throws(OrchestraError) -> JSONValue {
        do throws(JSONParseError) {
            return try JSONValue(parsing: response.body)
        } catch {
            throw unexpected(operation, error)
        }
    }

    /// Returns the URL without any embedded credentials.
    private static func redacted(_ url: String) -> String {
        guard let schemeEnd = url.firstRange(of: "://")?.upperBound, let at = url.lastIndex(of: "@") else { return url }
        return String(url[..<schemeEnd]) + url[url.index(after: at)...]
    }

    // MARK: Request and response bodies

    static func body(_ schema: AvroSchema) -> JSONValue {
        ["schema": .string(schema.text), "schemaType": "AVRO", "references": []]
    }

    static func id(_ response: JSONValue, operation: String) throws(OrchestraError) -> Int32 {
        guard case .number(let text) = response["id"], let id = Int32(text) else { throw unexpected(operation) }
        return id
    }

    /// Parses the schema in a response.
    ///
    /// - Parameter referenced: The texts of the referenced schemas, in dependency order.
    static func schema(
        _ response: JSONValue, referenced: [String], operation: String
    ) throws(OrchestraError) -> AvroSchema {
        let text = try schemaText(response, operation: operation)
        do throws(AvroError) {
            return try AvroSchema(parsing: text, referenced: referenced)
        } catch {
            throw OrchestraError(
                .invalidArgument, "Could not \(operation). The schema is not valid: \(error.message)", cause: error)
        }
    }

    static func schemaText(_ response: JSONValue, operation: String) throws(OrchestraError) -> String {
        guard case .string(let text) = response["schema"] else { throw unexpected(operation) }
        if case .string(let type) = response["schemaType"], type != "AVRO" {
            throw OrchestraError(.invalidArgument, "Could not \(operation). The schema is of type \(type), not AVRO.")
        }
        return text
    }

    /// Returns the subject versions that the schema in a response references.
    static func references(
        _ response: JSONValue, operation: String
    ) throws(OrchestraError) -> [SchemaRegistryClient.Reference] {
        guard case .array(let elements) = response["references"] else { return [] }
        var references: [SchemaRegistryClient.Reference] = []
        for element in elements {
            guard case .string(let subject) = element["subject"], case .number(let text) = element["version"],
                let version = Int32(text)
            else { throw unexpected(operation) }
            references.append(SchemaRegistryClient.Reference(subject: subject, version: version))
        }
        return references
    }

    private static func unexpected(_ operation: String, _ cause: (any Error)? = nil) -> OrchestraError {
        OrchestraError(
            .unavailable, "Could not \(operation). The server did not return a valid schema registry response.",
            nextStep: "Check the schema registry URL.", cause: cause)
    }
}
