import Foundation
import Logging
import OrchestraBlobStores
import OrchestraCore
package import OrchestraGrains
import OrchestraSilo
import OrchestraWorkflows
import ServiceLifecycle

extension ResolvedConfiguration {
    /// Returns the blob store that the settings describe.
    package func makeBlobStore(environment: [String: String] = ProcessInfo.processInfo.environment) -> any BlobStore {
        let location = optional(ConfigurationKeys.blobsURL) ?? "\(self[ConfigurationKeys.dataDirectory])/blobs"
        guard location.hasPrefix("s3://") else { return DirectoryBlobStore(path: location) }
        let configuredKey = optional(ConfigurationKeys.blobsAccessKey)
        let accessKey = configuredKey ?? environment["AWS_ACCESS_KEY_ID"]
        let secretKey = optional(ConfigurationKeys.blobsSecretKey) ?? environment["AWS_SECRET_ACCESS_KEY"]
        return S3BlobStore(
            location: String(location.dropFirst("s3://".count)), endpoint: optional(ConfigurationKeys.blobsEndpoint),
            region: optional(ConfigurationKeys.blobsRegion) ?? environment["AWS_REGION"] ?? "us-east-1",
            credentials: accessKey.map { ($0, secretKey ?? "") },
            sessionToken: configuredKey == nil ? environment["AWS_SESSION_TOKEN"] : nil)
    }

    func makeSiloBlobs() -> SiloBlobs {
        let quotas = optional(ConfigurationKeys.tenantBlobBytes) ?? PerTenant()
        return SiloBlobs(
            gracePeriod: min(
                self[ConfigurationKeys.blobsGracePeriod],
                (optional(ConfigurationKeys.purgeTime) ?? Topics.defaultPurgeTime) / 6),
            quota: { quotas[$0] ?? 10 << 30 },
            memoryLimit: self[ConfigurationKeys.blobsMemoryBytes])
    }
}

/// Reports which blob store a node uses. On a silo, it also deletes expired blobs.
struct BlobService: Service, CustomStringConvertible {
    let context: NodeContext
    let cluster: OrchestraClient
    var silo: SiloBlobs?

    var description: String { "BlobService" }

    func run() async throws {
        guard let store = cluster.blobStore else { return try await gracefulShutdown() }
        // Reporting throws only when it is cancelled, which is how this service stops.
        try? await cancelWhenGracefulShutdown {
            async let _ = silo?.run(logger: context.logger("blobs"))
            try await BlobStoreRegistry.report(store, of: context.nodeID, to: cluster)
        }
    }
}
