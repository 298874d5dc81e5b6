import Foundation
import Hummingbird
import Logging
import NIOCore
import OrchestraCore

/// Middleware that converts errors to the registry's error response format.
struct RegistryErrorMiddleware<Context: RequestContext>: RouterMiddleware {
    func handle(
        _ request: Request, context: Context, next: @concurrent (Request, Context) async throws -> Response
    ) async throws -> Response {
        let failure: RegistryError
        do {
            return try await next(request, context)
        } catch let error as RegistryError {
            failure = error
        } catch let error as HTTPError {
            failure = RegistryError(error.status, error.body)
        } catch is CancellationError {
            throw CancellationError()
        } catch {
            context.logger.error("Schema registry request failed", metadata: ["error": "\(error)"])
            failure = .backend
        }
        let body = try RegistryMedia.encode(ErrorResponse(code: failure.code, message: failure.message))
        return RegistryMedia.response(failure.status, body)
    }
}

/// Middleware that rejects requests from third-party web pages.
///
/// A web page can make the user's browser send requests to this machine. Clients other than browsers send no `Origin`
/// header.
struct RegistryOriginCheck<Context: RequestContext>: RouterMiddleware {
    /// Whether the registry listens only on a loopback address. If it does, the middleware also prevents DNS rebinding
    /// by rejecting host names that a third party could own.
    let isLocal: Bool

    func handle(
        _ request: Request, context: Context, next: @concurrent (Request, Context) async throws -> Response
    ) async throws -> Response {
        let origin = request.headers[.origin]
        // Containers reach the registry of their host under this name.
        let names: Set<String>? = isLocal ? ["host.docker.internal"] : nil
        switch WebAddress(request.head.authority ?? "").objection(names: names, origin: origin) {
        case .name:
            throw RegistryError(
                .misdirectedRequest, "The registry does not accept this host name. Use 127.0.0.1 or localhost.")
        case .page:
            throw RegistryError(.forbidden, "Web pages from \((origin ?? "").prefix(100)) may not call the registry.")
        case nil: return try await next(request, context)
        }
    }
}

/// Middleware that rejects an unsupported `Content-Type` with 415 and an unsupported `Accept` header with 406.
struct RegistryMediaTypes<Context: RequestContext>: RouterMiddleware {
    func handle(
        _ request: Request, context: Context, next: @concurrent (Request, Context) async throws -> Response
    ) async throws -> Response {
        if request.method == .post || request.method == .put, let type = request.headers[.contentType] {
            guard RegistryMedia.consumed.contains(essence(type)) else {
                throw RegistryError(.unsupportedMediaType)
            }
        }
        let accepted = request.headers[values: .accept].flatMap { $0.split(separator: ",") }
        guard accepted.isEmpty || accepted.contains(where: isProduced) else {
            throw RegistryError(.notAcceptable)
        }
        return try await next(request, context)
    }

    /// Returns the media type without its parameters.
    private func essence(_ type: some StringProtocol) -> String {
        let end = type.firstIndex(of: ";") ?? type.endIndex
        return type[..<end].trimmingCharacters(in: .whitespaces).lowercased()
    }

    private func isProduced(_ range: Substring) -> Bool {
        guard ["*/*", "application/*"].contains(essence(range)) || RegistryMedia.produced.contains(essence(range))
        else { return false }
        // A quality of `q=0` marks the media type as unacceptable.
        let quality = range.split(separator: ";").dropFirst()
            .map { $0.trimmingCharacters(in: .whitespaces).lowercased() }
            .first { $0.hasPrefix("q=") }
            .flatMap { Double($0.dropFirst(2)) }
        return quality != 0
    }
}

/// The media types of the API, and helpers that build responses.
enum RegistryMedia {
    static let standard = "application/vnd.schemaregistry.v1+json"
    static let produced: Set<String> = [standard, "application/vnd.schemaregistry+json", "application/json"]
    /// The accepted request types. As in Confluent's registry, a body without a content type counts as
    /// `application/octet-stream` and is accepted.
    static let consumed = produced.union(["application/octet-stream"])

    static func encode(_ value: some Encodable) throws -> [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.withoutEscapingSlashes]
        return Array(try encoder.encode(value))
    }

    static func response(_ status: HTTPResponse.Status, _ body: [UInt8]) -> Response {
        Response(
            status: status, headers: [.contentType: standard],
            body: ResponseBody(byteBuffer: ByteBuffer(bytes: body)))
    }
}
