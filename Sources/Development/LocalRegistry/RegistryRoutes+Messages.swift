import Foundation
import Hummingbird
import NIOCore

// Helpers that parse request parameters and bodies, and that build responses.

extension RegistryRoutes {
    /// Returns the percent-decoded subject from the path. A subject is any text of 1 to 1,024 bytes without control
    /// characters.
    static func subject(_ context: Context) throws -> String {
        let raw = try context.parameters.require("subject")
        guard let subject = raw.removingPercentEncoding else { throw RegistryError.invalidSubject(raw) }
        let isPlain = subject.unicodeScalars.allSatisfy { $0.value >= 0x20 && $0.value != 0x7f }
        guard !subject.isEmpty, isPlain, subject.utf8.count <= 1024 else {
            throw RegistryError.invalidSubject(subject)
        }
        return subject
    }

    static func version(_ context: Context) throws -> RegistryOperations.VersionChoice {
        try RegistryOperations.VersionChoice(try context.parameters.require("version"))
    }

    static func flag(_ name: String, _ request: Request) -> Bool {
        request.uri.queryParameters.get(name)?.lowercased() == "true"
    }

    static func body<Message: Decodable>(_ request: Request) async throws -> Message {
        let buffer: ByteBuffer
        do {
            buffer = try await request.body.collect(upTo: LocalRegistry.maximumBodyBytes)
        } catch is NIOTooManyBytesError {
            throw RegistryError.bodyTooLarge
        }
        do {
            return try JSONDecoder().decode(Message.self, from: Data(buffer.readableBytesView))
        } catch {
            throw RegistryError(.badRequest, "The request body is not valid for this endpoint: \(reason(error))")
        }
    }

    /// Returns a human-readable description of a decoding error.
    private static func reason(_ error: any Error) -> String {
        let context: DecodingError.Context? =
            switch error as? DecodingError {
            case .typeMismatch(_, let context), .valueNotFound(_, let context), .keyNotFound(_, let context),
                .dataCorrupted(let context):
                context
            default: nil
            }
        guard let context else { return "The JSON could not be decoded." }
        let location = context.codingPath.map(\.stringValue).joined(separator: ".")
        return location.isEmpty ? context.debugDescription : "\(location): \(context.debugDescription)"
    }

    static func jsonResponse(_ value: some Encodable) throws -> Response {
        RegistryMedia.response(.ok, try RegistryMedia.encode(value))
    }

    /// Returns a response whose body is the schema text itself, not wrapped in another JSON value.
    static func rawResponse(_ schema: String) -> Response {
        RegistryMedia.response(.ok, Array(schema.utf8))
    }
}
