import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraWebUI

/// A file of the web UI. The files are embedded in the binary, and every gateway serves them.
struct PageFile: Sendable {
    let path: String
    private let contentType: String
    private let body: ByteBuffer

    static let all: [PageFile] = {
        var files: [PageFile] = []
        var file = orchestra_page_files()
        while let next = file, let path = next.pointee.path {
            let bytes = UnsafeBufferPointer(start: next.pointee.bytes, count: next.pointee.length)
            files.append(
                PageFile(
                    path: String(cString: path), contentType: String(cString: next.pointee.content_type),
                    body: ByteBuffer(bytes: bytes)))
            file = next + 1
        }
        return files
    }()

    var response: Response {
        var response = Response.encoded(.ok, body, contentType: contentType)
        // Block third-party content and framing, even if a workflow's output contains markup.
        response.headers[.contentSecurityPolicy] =
            "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'; base-uri 'none'; form-action 'self'"
        response.headers[HTTPField.Name("Referrer-Policy")!] = "no-referrer"
        return response
    }
}
