import Orchestra
import OrchestraCore
import OrchestraHTTPClient
import OrchestraWorkflows
import Synchronization
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests that `run` keeps waiting for its workflow during cluster outages.
@Suite(.timeLimit(.minutes(5))) struct GatewayClientTests {
    /// A fake cluster with scripted gateway responses.
    private final class Cluster: Sendable {
        struct State {
            var gateways: [String]
            /// The responses, keyed by URL prefix.
            var responses: [String: HTTPResponse]
            var requests: [String] = []
            /// The number of failed requests after which the cluster becomes available at another address.
            var remainingFailures = 0
        }

        let state: Mutex<State>

        init(gateways: [String], responses: [String: HTTPResponse], remainingFailures: Int = 0) {
            state = Mutex(State(gateways: gateways, responses: responses, remainingFailures: remainingFailures))
        }

        var client: GatewayClient {
            GatewayClient(
                gateways: { () throws(OrchestraError) in self.state.withLock { $0.gateways } },
                send: { request throws(HTTPError) in try self.answer(request) }, retryDelay: .milliseconds(1))
        }

        private func answer(_ request: HTTPRequest) throws(HTTPError) -> HTTPResponse {
            let answer = state.withLock { state -> HTTPResponse? in
                state.requests.append("\(request.method) \(request.url)")
                let responses = state.responses.filter { request.url.hasPrefix($0.key) }
                if let answer = responses.max(by: { $0.key.count < $1.key.count })?.value { return answer }
                state.remainingFailures -= 1
                if state.remainingFailures == 0 {
                    state.gateways = ["http://b:2"]
                    state.responses["http://b:2"] = Cluster.answer("completed")
                }
                return nil
            }
            guard let answer else { throw HTTPError(.connect, "connection refused") }
            return answer
        }

        static func answer(
            _ status: String, id: String = "w", steps: String = "[]", error: String = "null"
        ) -> HTTPResponse {
            let body =
                #"{"workflowId":"\#(id)","status":"\#(status)","steps":\#(steps),"result":{"output":"done","functions":[]},"error":\#(error)}"#
            return HTTPResponse(head: HTTPResponseHead(status: 200, headers: []), body: Array(body.utf8))
        }
    }

    private func run(
        _ cluster: Cluster, onLine: (String) -> Void = { _ in }
    ) async throws -> (GatewayClient.WorkflowResponse, lines: [String]) {
        var lines: [String] = []
        let answer = try await cluster.client.run(workflow: "summarize", input: "x", idempotencyKey: "k") {
            lines.append($0)
            onLine($0)
        }
        return (answer, lines)
    }

    @Test func reconnectsToNewAddressAndReportsOutage() async throws {
        let cluster = Cluster(
            gateways: ["http://a:1"], responses: ["http://a:1": Cluster.answer("accepted")], remainingFailures: 40)
        let (answer, lines) = try await run(cluster) { line in
            if line == "w accepted" { cluster.state.withLock { $0.responses = [:] } }
        }
        #expect(answer.output == "done")
        #expect(lines.count == 4, "\(lines)")
        #expect(lines.dropFirst().first == "The cluster is unreachable. Retrying.")
        #expect(lines.dropFirst(2).first?.hasPrefix("Reconnected after ") == true)
        #expect(lines.last?.hasPrefix("w completed after ") == true)
    }

    /// Returns a list with one waiting step, which has the given fields.
    private func waitingStep(_ fields: String) -> String {
        #"[{\#(fields),"target":"","status":"waiting","attempts":0,"queuedAt":"2027-01-04T08:00:00Z"}]"#
    }

    private func problem(_ status: Int, detail: String, nextStep: String? = nil) -> HTTPResponse {
        let body: JSONValue = [
            "type": "", "title": "", "status": .integer(status), "code": "", "detail": .string(detail), "instance": "",
            "nextStep": .string(nextStep),
        ]
        return HTTPResponse(head: HTTPResponseHead(status: status, headers: []), body: body.jsonBytes)
    }

    @Test func reportsPendingApprovalOnce() async throws {
        let steps = waitingStep(#""name":"the draft","kind":"approval","approval":"w/0""#)
        let cluster = Cluster(
            gateways: ["http://a:1"], responses: ["http://a:1": Cluster.answer("running", steps: steps)])
        let (_, lines) = try await run(cluster) { line in
            guard line.contains("the draft") else { return }
            cluster.state.withLock { $0.responses = ["http://a:1": Cluster.answer("completed")] }
        }
        #expect(lines.count == 3, "\(lines)")
        #expect(lines.dropFirst().first?.hasSuffix("workflow approve w 'the draft'`") == true)
    }

    /// An unavailable model must not look like a hang, even if it affects only a child workflow.
    @Test func reportsErrorOfChildWorkflow() async throws {
        let steps = waitingStep(#""name":"answer","kind":"workflow","workflowId":"w.0""#)
        let cluster = Cluster(
            gateways: ["http://a:1"],
            responses: [
                "http://a:1": Cluster.answer("running", steps: steps),
                "http://a:1/v1/workflows/w.0": Cluster.answer("running", id: "w.0", error: #""the model is down""#),
            ])
        let (_, lines) = try await run(cluster) { line in
            guard line.contains("down") else { return }
            cluster.state.withLock { $0.responses = ["http://a:1": Cluster.answer("completed")] }
        }
        #expect(lines.count == 3, "\(lines)")
        #expect(lines.dropFirst().first == "w.0: the model is down")
    }

    @Test func percentEncodesWorkflowID() async throws {
        let id = "a/b?c#d%20e"
        let cluster = Cluster(gateways: ["http://a:1"], responses: ["http://a:1": Cluster.answer("accepted", id: id)])
        _ = try await run(cluster) { _ in
            cluster.state.withLock { $0.responses = ["http://a:1": Cluster.answer("completed", id: id)] }
        }
        #expect(
            cluster.state.withLock { $0.requests }.last == "GET http://a:1/v1/workflows/a%2Fb%3Fc%23d%2520e?wait=2s")
    }

    @Test(arguments: [429, 502, 503, 504])
    func retriesTransientHTTPErrors(status: Int) async throws {
        let failure = problem(status, detail: "so it is")
        let cluster = Cluster(gateways: ["http://a:1"], responses: ["http://a:1": failure])
        let (answer, lines) = try await run(cluster) { _ in
            cluster.state.withLock { $0.responses = ["http://a:1": Cluster.answer("completed")] }
        }
        #expect(answer.status == .completed)
        #expect(lines.first == "The gateway rejected the request (HTTP \(status)): so it is (retrying)")
    }

    @Test func failsOverToAnotherGateway() async throws {
        let cluster = Cluster(
            gateways: ["http://a:1", "http://a:2"], responses: ["http://a:2": Cluster.answer("completed")])
        let (answer, lines) = try await run(cluster)
        #expect(answer.status == .completed)
        #expect(lines == ["w completed"])
    }

    @Test func failsImmediatelyIfNoGatewayIsReachable() async throws {
        let cluster = Cluster(gateways: ["http://a:1", "http://a:2"], responses: [:])
        let error = await #expect(throws: OrchestraError.self) { _ = try await run(cluster) }
        #expect(error?.code == .unavailable)
        #expect(error?.nextStep?.contains("`\(programName) up`") == true)
        #expect(cluster.state.withLock { $0.requests }.count == 2)
    }

    @Test func rejectionIncludesNextStep() async throws {
        let rejection = problem(422, detail: #"no workflow is named "x""#, nextStep: "take y")
        let cluster = Cluster(gateways: ["http://a:1"], responses: ["http://a:1": rejection])
        let error = await #expect(throws: OrchestraError.self) { _ = try await run(cluster) }
        #expect(
            error?.consoleText == "The gateway rejected the request (HTTP 422): no workflow is named \"x\"\n  → take y")
    }
}
