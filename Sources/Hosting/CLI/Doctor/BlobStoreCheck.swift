import Foundation
import OrchestraBlobStores
import OrchestraCore
import OrchestraGrains
import OrchestraNode

/// Checks that the blob store works, and that all running nodes use it.
enum BlobStoreCheck {
    static func findings(_ configuration: ResolvedConfiguration, _ cluster: OrchestraClient?) async -> [Finding] {
        let store = configuration.makeBlobStore()
        let own: String
        do throws(OrchestraError) {
            let key = "doctor-\(UUID().uuidString.lowercased())"
            let bytes = Array("probe".utf8)
            try await store.write(bytes, to: key)
            let found = try await store.read(key)
            try await store.delete(key)
            // Without the permission to list the bucket, S3 responds to this with 403 instead of 404.
            guard found == bytes, try await !store.contains(key) else {
                return [
                    Finding(
                        .error, "The blob store at \(store) does not return what was written.",
                        nextStep: "Check blobs.url.")
                ]
            }
            own = try await BlobStoreRegistry.id(of: store)
        } catch {
            return [Finding(.error, error.message, nextStep: error.nextStep)]
        }
        let works = Finding(.ok, "The blob store at \(store) can be written and read.")
        guard let cluster, let reports = try? await BlobStoreRegistry.reports(in: cluster), !reports.isEmpty else {
            guard configuration.optional(ConfigurationKeys.kafkaBootstrapServers) != nil else { return [works] }
            return [
                works,
                Finding(
                    .warning, "No silo responded, so it is unknown whether all nodes share this blob store.",
                    nextStep: "Run doctor while the cluster is running, with its cluster.seeds and cluster.secret."),
            ]
        }
        return [works] + compare(reports, with: own)
    }

    private static func compare(_ reports: [BlobStoreRegistry.Report], with own: String) -> [Finding] {
        var findings = reports.compactMap { report in
            report.problem.map { Finding(.error, "The node \(report.node) cannot use its blob store: \($0)") }
        }
        let stores = Dictionary(grouping: reports.filter { $0.storeID != nil }, by: \.storeID)
        if stores.count > 1 {
            let groups = stores.values.map { "\($0.map(\.node).joined(separator: ", ")) (\($0[0].location))" }
            findings.append(
                Finding(
                    .error,
                    "The nodes use \(stores.count) different blob stores: \(groups.sorted().joined(separator: "; ")).",
                    nextStep: "Set blobs.url on every node to the same S3 bucket or shared directory."))
        } else if let (id, nodes) = stores.first, id != own {
            findings.append(
                Finding(
                    .warning,
                    "The nodes share a blob store at \(nodes[0].location), but this command uses another one.",
                    nextStep: "Run doctor with the configuration of the nodes."))
        }
        return findings.isEmpty ? [Finding(.ok, "All \(reports.count) running nodes share this blob store.")] : findings
    }
}
