import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// The endpoints that upload and download blobs.
///
/// A blob belongs to a tenant. Within the tenant, its id is the permission to read it. An id is a digest of the
/// contents.
struct BlobEndpoint: Sendable {
    let bodies: RequestBodies

    /// Handles `POST /v1/blobs`. The body is the blob's contents.
    func upload(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.Blob> {
        let type = request.headers[.contentType]?.prefix { $0 != ";" }.lowercased().trimmingWhiteSpace() ?? ""
        guard !type.hasPrefix("multipart/") else {
            throw Problem(
                .unsupportedMediaType, code: "unsupportedMediaType", detail: "Multipart uploads are not supported.",
                nextStep: "Send the file as the body, for example with curl --data-binary @FILE.")
        }
        // curl sends the type of a form unless it is given another one.
        let isKnown = BlobEndpoint.isMediaType(type) && type != "application/x-www-form-urlencoded"
        let mediaType = isKnown ? type : "application/octet-stream"
        let name = request.uri.queryParameters["name"].map { String($0).truncated(toBytes: 500) }
        let blobs = context.cluster.blobs(of: try context.principal.key("blob", isChange: true))
        return try await bodies.readLarge(request, context: context) { body in
            let id = try await blobs.write(
                Array(body.readableBytesView), mediaType: mediaType, name: name, owner: context.caller.ownerID)
            var reply = try Reply(API.Blob(id: id, mediaType: mediaType, name: name, size: body.readableBytes))
            reply.headers[.location] = "/v1/blobs/\(id)"
            return reply
        }
    }

    /// Handles `GET /v1/blobs/{id}`.
    func download(_ request: Request, _ context: Routes.Context) async throws -> BinaryReply {
        let key = try context.workflowID(isChange: false)
        let blobs = context.cluster.blobs(of: key)
        let id = Tenant(owning: key).removingPrefixes(from: key)
        let info = try await blobs.info(of: id)
        let mediaType = BlobEndpoint.isMediaType(info.mediaType) ? info.mediaType : "application/octet-stream"
        var response = Response.encoded(.ok, ByteBuffer(bytes: try await blobs.read(id)), contentType: mediaType)
        // A browser must never run an uploaded page with the gateway's origin.
        response.headers[.contentDisposition] = "attachment"
        response.headers[.contentSecurityPolicy] = "sandbox"
        return BinaryReply(base: response)
    }

    private static func isMediaType(_ text: String) -> Bool {
        text.utf8.count <= 200 && text.split(separator: "/").count == 2
            && text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "/.+-_".contains($0)) }
    }
}
