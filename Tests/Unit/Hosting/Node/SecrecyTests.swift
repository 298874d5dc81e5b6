import Foundation
import Logging
import Orchestra
import OrchestraCore
import OrchestraGateway
import OrchestraSilo
import OrchestraTestSupport
import OrchestraTransport
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests file permissions, secret handling, log sanitization and role permissions.
@Suite struct SecrecyTests {
    private let folder: TemporaryDirectory

    init() throws { folder = try TemporaryDirectory() }

    private func mode(of path: String) throws -> Int {
        try #require(try FileManager.default.attributesOfItem(atPath: path)[.posixPermissions] as? Int)
    }

    @Test func otherUsersCannotReadTheDataDirectory() throws {
        let directory = DataDirectory(path: folder.path + "/data")
        try directory.make()
        try directory.make(directory.logDirectory)
        let lock = try directory.lock()
        _ = try ChildLog(path: directory.logDirectory + "/silo-1.log")
        #expect(try mode(of: directory.path) == 0o700)
        #expect(try mode(of: directory.logDirectory) == 0o700)
        #expect(try mode(of: directory.logDirectory + "/silo-1.log") == 0o600)
        withExtendedLifetime(lock) {}
    }

    @Test func passesModelKeysOnlyToWorkersAndNoSecretsAsArguments() throws {
        let secrets = [
            "OPENAI_API_KEY": "sk-of-the-model", "ORCHESTRA_CLUSTER_SECRET": "sixteen bytes or more",
            "ORCHESTRA_KAFKA_PROPERTIES_SASL_PASSWORD": "of-kafka",
        ]
        let configuration = try ResolvedConfiguration(
            layers: [ConfigurationLayer(environment: secrets)], filePath: nil)
        let plan = try ClusterPlan(
            ClusterPlan.Request(configuration: configuration, freePorts: true, environment: secrets))
        for child in plan.children {
            let isAgent = child.arguments.first == "agent"
            #expect((child.environment["OPENAI_API_KEY"] != nil) == isAgent, "\(child.name)")
            #expect(child.environment["ORCHESTRA_CLUSTER_SECRET"] != nil)
            let line = child.arguments.joined(separator: " ")
            for secret in secrets.values { #expect(!line.contains(secret), "Any user can read arguments with ps.") }
        }
    }

    @Test(arguments: [NodeLogHandler.Format.human, .json])
    func sanitizesUntrustedTextInLogs(format: NodeLogHandler.Format) throws {
        let path = folder.path + "/log"
        let file = open(path, O_WRONLY | O_CREAT, 0o600)
        var logger = Logger(label: "gateway") { _ in
            NodeLogHandler(label: "gateway", level: .info, format: format, file: file)
        }
        logger[metadataKey: "from"] = "\u{1B}]0;title\u{07}\u{9B}2J"
        logger.info("refused\n2026-01-01T00:00:00.000Z info [silo] all is well\r\u{1B}[2K")
        close(file)
        let text = try String(contentsOfFile: path, encoding: .utf8)
        #expect(text.filter(\.isNewline).count == 1 && text.hasSuffix("\n"))
        let others = text.dropLast().unicodeScalars.filter { $0.properties.generalCategory == .control }
        #expect(others.isEmpty)
    }

    /// Checks the permission table in docs/operations/security.md.
    @Test func enforcesDocumentedRolePermissions() throws {
        let limit = Duration.seconds(1)
        let release = try SiloMessage.release(ReleaseRequest(partition: 0, requester: "silo-2", owner: "silo-1"))
            .request(
                timeLeft: limit)
        let drain = try SiloMessage.drain(silo: "silo-1").request(timeLeft: limit)
        func call(_ type: GrainType, _ method: String) throws -> GrainCallRequest {
            GrainCallRequest(
                requestID: "1", grain: try GrainID(type: type, key: "all"), kind: .query, method: method,
                payload: [], timeLeft: limit)
        }
        let keys = try call(AccessKeys.type, "List")
        let own = try call("counter", "Add")
        let table: [(NodeRole, [GrainCallRequest])] = [
            (.silo, []), (.gateway, [release]), (.agent, [release, drain, keys]),
        ]
        for (role, refused) in table {
            for request in [release, drain, keys, own] {
                let refusal = CallPermissions.refusal(of: request, from: role)
                let isRefused = refused.contains { $0.method == request.method && $0.grain == request.grain }
                #expect((refusal != nil) == isRefused, "\(request.method) from \(role)")
                #expect(refusal == nil || refusal?.code == .forbidden)
            }
        }
    }
}
