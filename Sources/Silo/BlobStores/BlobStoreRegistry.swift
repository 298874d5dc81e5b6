import Foundation
package import OrchestraCore
package import OrchestraGrains

/// Collects which blob store each node uses, so that `doctor` can check that all nodes share one.
///
/// Equal settings do not prove that, because the same path can name a different directory on each machine. A store
/// therefore holds a random id, which every node reads and reports periodically.
package struct BlobStoreRegistry: InMemoryGrain, BuiltInGrain, Codable {
    package static let type: GrainType = "blob-store-registry"
    package static let access = AccessPolicy<Self>.closed
    /// The time between two reports of a node.
    package static let reportInterval = Duration.seconds(10)
    private static let key = "nodes"
    private static let idKey = "store-id"

    /// The store that one node uses.
    package struct Report: GrainCommand {
        package typealias Reply = NoReply
        package var node: String
        package var location: String
        /// The id in the store, or `nil` if the node cannot use the store.
        package var storeID: String?
        package var problem: String?
    }

    private struct Entry: Codable, Sendable {
        var report: Report
        var expiresAt: Timestamp
    }

    struct List: GrainCommand { typealias Reply = [Report] }

    private var entries: [String: Entry] = [:]

    package init() {}

    package static let handlers = Handlers<Self> {
        Command(Report.self) { registry, report, turn in
            registry.entries = registry.entries.filter { $0.value.expiresAt > turn.now }
            registry.entries[report.node] = Entry(report: report, expiresAt: turn.now + reportInterval * 2.5)
            return NoReply()
        }
        Command(List.self) { registry, _, turn in
            registry.entries.values.filter { $0.expiresAt > turn.now }.map(\.report).sorted { $0.node < $1.node }
        }
    }

    /// Returns a store's id, and creates the id if the store has none.
    package static func id(of store: any BlobStore) async throws(OrchestraError) -> String {
        if let id = try await store.read(idKey) { return String(decoding: id.prefix(100), as: UTF8.self) }
        try await store.write(Array(UUID().uuidString.utf8), to: idKey)
        // Another node may have written an id at the same time.
        return String(decoding: try await store.read(idKey) ?? [], as: UTF8.self)
    }

    /// Reports a node's store until the task is cancelled.
    package static func report(_ store: any BlobStore, of node: String, to cluster: OrchestraClient) async throws {
        var previous: String?
        while true {
            var report = Report(node: node, location: store.description)
            do throws(OrchestraError) { report.storeID = try await id(of: store) } catch {
                report.problem = error.message
            }
            let isSent =
                (try? await cluster.grain(BlobStoreRegistry.self, key: key).send(report, timeout: .seconds(2))) != nil
            // Report again soon after a change, because nodes that start together may each have created an id.
            try await Task.sleep(for: isSent && previous == report.storeID ? reportInterval : .seconds(1))
            previous = report.storeID
        }
    }

    /// Returns the latest report of each running node.
    package static func reports(in cluster: OrchestraClient) async throws(OrchestraError) -> [Report] {
        try await cluster.grain(BlobStoreRegistry.self, key: key).send(List())
    }
}
