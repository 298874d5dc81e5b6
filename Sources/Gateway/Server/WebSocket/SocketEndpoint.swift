import Foundation
import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraTransport
import OrchestraWebSocket

/// The endpoint `/v1/ws`, which upgrades a request to a WebSocket. ``SocketConnection`` implements the protocol.
struct SocketEndpoint: Sendable {
    private static let subprotocol = "orchestra.v1"

    private let services: UserServices
    private let connections: ConcurrencyLimiter
    private let limits: SocketLimits

    init(_ services: UserServices) {
        self.services = services
        connections = ConcurrencyLimiter(maximumCount: services.limits.maximumSockets)
        limits = SocketLimits(services.limits)
    }

    func connect(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let offered = request.headers.subprotocols
        guard offered.isEmpty || offered.contains(SocketEndpoint.subprotocol) else {
            throw Problem.invalid(
                "The request offers no supported subprotocol.",
                "Offer \(SocketEndpoint.subprotocol), or no subprotocol.")
        }
        let slot = try StreamSlot(connections, context.holder, inputSize: 0)
        let limiter = InputLimiter { [holder = context.holder] change in
            guard change < 0 else { return limits.bufferedInput.acquire(change, for: holder) }
            limits.bufferedInput.release(-change, for: holder)
            return true
        }
        return try await request.upgrade(
            context, subprotocol: offered.isEmpty ? nil : SocketEndpoint.subprotocol,
            maximumMessageSize: services.limits.maximumSocketMessageSize, limiter: limiter
        ) { socket in
            defer { withExtendedLifetime(slot) {} }
            await SocketConnection(socket: socket, context: context, services: services, limits: limits).run()
        }
    }
}

extension Request {
    /// Performs the server's side of the opening handshake in RFC 6455, and returns a response that runs `serve`.
    ///
    /// - Throws: ``Problem`` 426 if the request is not a valid upgrade request.
    fileprivate func upgrade(
        _ context: Routes.Context, subprotocol: String?, maximumMessageSize: Int, limiter: InputLimiter? = nil,
        serve: @escaping @Sendable (WebSocket) async -> Void
    ) async throws -> Response {
        guard method == .get, headers[.upgrade]?.lowercased() == "websocket",
            headers[.connection]?.lowercased().contains("upgrade") == true, headers[.secWebSocketVersion] == "13",
            let key = headers[.secWebSocketKey], Data(base64Encoded: key)?.count == 16
        else {
            var response = Problem(
                HTTPResponse.Status(code: 426, reasonPhrase: "Upgrade Required"), code: "invalidArgument",
                detail: "This endpoint accepts only WebSocket connections of version 13.",
                nextStep: "Connect with a WebSocket client. A proxy must forward the Upgrade and Connection headers."
            ).response(path: uri.path)
            response.headers[.secWebSocketVersion] = "13"
            response.headers[.connection] = "close"
            return response
        }
        let socket = try await WebSocket.accept(
            context.channel, before: UnparsedInputHandler.self, key: key, subprotocol: subprotocol,
            maximumMessageSize: maximumMessageSize, limiter: limiter)
        // The socket has sent the real response. This one only gives the connection a task and a status in the metrics.
        return Response(
            status: .switchingProtocols,
            body: ResponseBody { _ in
                await serve(socket)
                await socket.close()
                // The error makes the HTTP server release the connection instead of waiting for another request.
                throw CancellationError()
            })
    }
}

extension Routes {
    /// Adds an endpoint that returns every WebSocket message to its sender, for conformance tests.
    package mutating func echo(_ path: String, maximumMessageSize: Int) {
        get(RouterPath(path), Endpoint(public: "echo")) { request, context in
            try await request.upgrade(context, subprotocol: nil, maximumMessageSize: maximumMessageSize) { socket in
                while let message = try? await socket.receive() { try? await socket.send(message) }
            }
        }
    }
}
