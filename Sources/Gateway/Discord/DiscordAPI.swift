import Foundation
import Logging
import OrchestraCore
import OrchestraHTTPClient
import Synchronization

/// A client of Discord's REST API, version 10. It respects the rate limits, and retries network errors and 5xx
/// responses.
final class DiscordAPI: Sendable {
    /// A request that Discord rejected, or that still failed at its deadline.
    struct Refusal: Error, CustomStringConvertible {
        var route: String
        var status: Int
        /// Discord's own error code.
        var code: Int?
        var message: String

        var description: String { "Discord refused \(route) with status \(status): \(message)" }
    }

    static let maximumFileSize = 25 << 20
    static let rejectedToken = OrchestraError(
        .badConfiguration, "Discord rejected the bot token.",
        nextStep: "Reset the token in the Developer Portal, set extension.discord.token, and restart the gateways.")

    private let settings: DiscordSettings
    private let logger: Logger
    private let isLeader: @Sendable () -> Bool
    private let http: HTTPClient
    private let limits = Mutex(RateLimits())
    private let resources = KeyedSerialQueue()

    init(_ settings: DiscordSettings, logger: Logger, isLeader: @escaping @Sendable () -> Bool) {
        self.settings = settings
        self.logger = logger
        self.isLeader = isLeader
        http = HTTPClient(
            .init(
                maximumResponseSize: DiscordAPI.maximumFileSize,
                userAgent: "DiscordBot (https://swift.org, 1) Orchestra"))
    }

    /// Sends a request, and returns the response's body. The request must be idempotent or have a nonce.
    ///
    /// - Parameters:
    ///   - route: The method and the path with `{}` for each argument, such as `POST /channels/{}/messages`.
    ///   - arguments: The values of the placeholders. The first identifies the resource for rate limits.
    ///   - deadline: The time after which a failed request is not retried. By default, there is none.
    /// - Throws: ``Refusal``, ``rejectedToken``, or `CancellationError` if this gateway is no longer the leader.
    @discardableResult
    func send(
        _ route: String, _ arguments: String..., body: JSONValue? = nil, until deadline: ContinuousClock.Instant? = nil
    ) async throws -> JSONValue {
        // An interaction has its own token, and does not count against the bot's limits.
        let isInteraction = route.contains(" /interactions/") || route.contains(" /webhooks/")
        let resource = arguments.prefix(isInteraction ? 2 : 1).joined(separator: "/")
        var request = makeRequest(route, arguments, body: body, isAuthorized: !isInteraction)
        if deadline != nil { request.timeout = .seconds(2) }
        return try await resources.ticket(for: resource).run {
            var backoff = Backoff(minimum: .milliseconds(250), maximum: .seconds(30))
            while true {
                if let deadline, let end = limits.withLock({ $0.blockEnd(of: route, resource: resource) }),
                    end > deadline
                {
                    throw Refusal(route: route, status: 429, message: "the route is rate limited")
                }
                try await waitForCapacity(route, resource: resource, countsGlobally: !isInteraction)
                guard isLeader() else { throw CancellationError() }
                let failure: String
                do {
                    let response = try await http.send(request)
                    let json = (try? JSONValue(parsing: response.body)) ?? .null
                    record(response, json, route: route, resource: resource)
                    switch response.status {
                    case 200..<300: return json
                    case 429: continue
                    case 401 where !isInteraction: throw DiscordAPI.rejectedToken
                    case 500...: failure = "status \(response.status)"
                    default:
                        throw Refusal(
                            route: route, status: response.status, code: json["code"]?.integerValue,
                            message: json["message"]?.stringValue ?? "no reason was given")
                    }
                } catch let error as HTTPError {
                    try Task.checkCancellation()
                    // The client's message has the URL, which can contain the token of an interaction.
                    failure = isInteraction ? "\(error.kind)" : error.message
                }
                let delay = backoff.next()
                if let deadline, .now + delay > deadline {
                    throw Refusal(route: route, status: 503, message: failure)
                }
                logger.warning("Retrying a request to Discord", metadata: ["route": "\(route)", "error": "\(failure)"])
                try await Task.sleep(for: delay)
            }
        }
    }

    /// Downloads an attachment from Discord's content delivery network.
    ///
    /// - Throws: `OrchestraError` with `tooLarge` or `notFound`. Its message is meant for the user.
    func download(_ file: IncomingMessage.File) async throws -> [UInt8] {
        guard file.size <= DiscordAPI.maximumFileSize else {
            throw OrchestraError(
                .tooLarge, "The file \(file.name) is larger than 25 MiB.", nextStep: "Send a smaller file.")
        }
        var request = HTTPRequest(url: file.url, timeout: .seconds(120))
        // Only a test server, which also serves the API, may have an internal address.
        request.allowsInternalAddresses = URL(string: file.url)?.host() == URL(string: settings.apiURL)?.host()
        for attempt in 0..<5 {
            // Back off before each retry.
            try await Task.sleep(for: .milliseconds(500) * attempt)
            let response: HTTPResponse
            do throws(HTTPError) {
                response = try await http.send(request)
            } catch {
                try Task.checkCancellation()
                // The client's message has the URL, whose signature grants access to the file.
                logger.warning("Could not download an attachment from Discord", metadata: ["error": "\(error.kind)"])
                continue
            }
            guard response.status < 500, response.status != 429 else { continue }
            if response.status == 200 { return response.body }
            break
        }
        throw OrchestraError(.notFound, "The file \(file.name) could not be downloaded.", nextStep: "Send it again.")
    }

    private func makeRequest(_ route: String, _ arguments: [String], body: JSONValue?, isAuthorized: Bool)
        -> HTTPRequest
    {
        let parts = route.split(separator: " ")
        let path = arguments.reduce(String(parts[1])) { $0.replacing("{}", with: $1, maxReplacements: 1) }
        var request = HTTPRequest(method: String(parts[0]), url: settings.apiURL + path, body: body?.jsonBytes ?? [])
        if isAuthorized { request.headers.append(("Authorization", "Bot \(settings.token)")) }
        if body != nil { request.headers.append(("Content-Type", "application/json")) }
        return request
    }

    private func waitForCapacity(_ route: String, resource: String, countsGlobally: Bool) async throws {
        if let end = limits.withLock({ $0.blockEnd(of: route, resource: resource) }) {
            // The route's rate limit is exhausted until then.
            try await Task.sleep(until: end)
        }
        guard countsGlobally else { return }
        // A global pause can begin while the request waits for its slot.
        repeat {
            try await Task.sleep(until: limits.withLock { $0.reserveGlobalSlot(now: .now) })
        } while limits.withLock({ $0.globalPauseEnd.map { .now < $0 } ?? false })
    }

    private func record(_ response: HTTPResponse, _ json: JSONValue, route: String, resource: String) {
        func seconds(_ value: Double?) -> Duration {
            .seconds(value.flatMap { (0...86_400).contains($0) ? $0 : nil } ?? 1)
        }
        var delay: Duration?
        if response.status == 429 {
            delay = seconds(json["retry_after"]?.doubleValue ?? response.header("Retry-After").flatMap { Double($0) })
        } else if response.header("X-RateLimit-Remaining") == "0" {
            delay = seconds(response.header("X-RateLimit-Reset-After").flatMap { Double($0) })
        }
        // A 429 response without Discord's JSON comes from its firewall, and applies to all requests.
        let isGlobal = response.status == 429 && (json["global"] == true || json["retry_after"] == nil)
        limits.withLock { limits in
            if isGlobal, let delay { limits.pause(until: .now + delay) }
            limits.record(
                route, resource: resource, bucket: response.header("X-RateLimit-Bucket"), delay: delay, now: .now)
        }
    }
}
