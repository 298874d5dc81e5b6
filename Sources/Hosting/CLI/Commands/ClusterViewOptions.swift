import ArgumentParser
import Foundation
import OrchestraCore
import OrchestraHTTPClient
import OrchestraNode

/// The options of commands that print a node's view of the cluster, either once or continuously.
struct ClusterViewOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "The node to query. The default is a gateway of the local cluster.", valueName: "host:port"))
    var node: String?

    @Flag(help: "Print the output again whenever it changes, until interrupted.")
    var watch = false

    @Flag(help: "Print the node's response as JSON.")
    var json = false

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions

    mutating func validate() throws {
        if node?.isEmpty == true { throw ValidationError("--node is empty. Use the form host:port, or omit it.") }
    }

    /// Fetches and prints a cluster endpoint.
    ///
    /// - Parameters:
    ///   - page: The path component after `/v1/cluster/`.
    ///   - text: Converts the response body to the text to print.
    func show(_ page: String, text: ([UInt8]) throws -> String) async throws {
        let configuration = try options.load()
        let directory = DataDirectory(path: configuration[ConfigurationKeys.dataDirectory])
        let http = HTTPClient()
        func fetch() async throws -> String {
            let url = try "\(nodeURL(directory))/v1/cluster/\(page)"
            return try await self.fetch(url, credentials: configuration.gatewayCredentials, http: http, text: text)
        }
        do {
            try await watch ? follow(fetch) : Console.print(fetch())
        } catch {
            await http.close()
            throw error
        }
        await http.close()
    }

    /// Returns the node's current URL. A restarted cluster may use different ports.
    private func nodeURL(_ directory: DataDirectory) throws -> String {
        if let node {
            return (node.contains("://") ? node : "http://\(node)").withoutTrailingSlashes
        }
        let state = try ClusterState.running(on: directory)
        guard let gateway = state.gateways.first else {
            throw OrchestraError(.unavailable, "The cluster has no gateway.", nextStep: "Specify a node with --node.")
        }
        return gateway
    }

    private func follow(_ fetch: () async throws -> String) async throws {
        var last = ""
        let isTerminal = isatty(STDOUT_FILENO) == 1
        while true {
            let now: String
            do {
                now = try await fetch()
            } catch let error as OrchestraError {
                // The node may be restarting, so show the error and keep polling.
                now = error.message
            }
            if now != last {
                if isTerminal { Console.clear() }
                Console.print(now)
            }
            last = now
            try await Task.sleep(for: .milliseconds(500))
        }
    }

    private func fetch(
        _ url: String, credentials: [(name: String, value: String)], http: HTTPClient,
        text: ([UInt8]) throws -> String
    ) async throws -> String {
        let response: HTTPResponse
        do {
            response = try await http.send(
                HTTPRequest(
                    method: "GET", url: url, headers: credentials, body: [], connectTimeout: .seconds(5),
                    timeout: .seconds(10)))
        } catch {
            throw OrchestraError(
                .unavailable, "Cannot reach a node at \(url): \(error.message)",
                nextStep: "Use --node to specify a gateway or the admin address of another node.")
        }
        guard response.status != 401, response.status != 403 else {
            throw OrchestraError(
                .forbidden, "\(url) requires an API key with the scope cluster:read.",
                nextStep: "Set ORCHESTRA_GATEWAY_KEY, or use --node to specify the admin address of a silo.")
        }
        guard response.status == 200, let text = try? text(response.body) else {
            throw OrchestraError(
                .unavailable, "\(url) returned an unexpected response (HTTP \(response.status)).",
                nextStep: "Use --node to specify a gateway or the admin address of another node.")
        }
        return text
    }
}
