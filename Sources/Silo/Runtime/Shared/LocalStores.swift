import Foundation
import OrchestraGrains
import OrchestraStateStore

/// The location and the settings of a silo's local stores, one for each partition that it owns or follows.
package struct LocalStores: Sendable {
    /// The time for which the store of a partition is kept after the silo has stopped following that partition. The
    /// partition often returns, for example after a rolling restart.
    var retention = Duration.seconds(600)
    /// The time between two vacuums of a store, which remove the fragments of deleted data from its file.
    var vacuumInterval = Topics.defaultPurgeTime / 4

    /// The directory that contains the stores. No other silo may use it.
    package var directory: String
    /// Whether the stores are used without a thread of their own and without waiting for the disk.
    package var isSimulated = false
    /// Returns a text that changes when the changelog is replaced, or `nil` if that cannot be detected.
    var identity: @Sendable () -> String? = { "" }

    /// Returns the directories of other silos that have the same data directory and are not running.
    package var idleDirectories: @Sendable () -> [String] = { [] }

    package init(directory: String) { self.directory = directory }

    /// Makes deleted data leave the stores within the given time.
    package mutating func setPurgeTime(_ purgeTime: Duration) {
        retention = min(retention, purgeTime / 3)
        vacuumInterval = purgeTime / 4
    }

    func directory(of partition: Int32) -> String { "\(directory)/\(partition)" }

    /// Deletes the stores that the silo has not used for a while, until the task is cancelled.
    ///
    /// - Parameter used: Returns the partitions that the silo owns or follows. It is called on the silo's executor.
    func deleteUnused(
        partitionCount: Int32, clocks: Clocks, on executor: any SerialExecutor, used: () -> Set<Int32>
    ) async {
        let trash = "\(directory)/deleted"
        var unused: Set<String> = []
        repeat {
            // A crash may have interrupted a deletion.
            await executor.offload { StateStore.delete(directory: trash) }
            let others = await executor.offload(idleDirectories)
            func isUnused(_ path: String) -> Bool { !used().contains { directory(of: $0) == path } }
            let candidates = Set((0..<partitionCount).map(directory(of:)) + others)
            for path in unused.intersection(candidates) where isUnused(path) {
                // Renaming is fast, so the partition cannot open the store between the check and the deletion.
                guard rename(path, trash) == 0 else { continue }
                await executor.offload { StateStore.delete(directory: trash) }
            }
            unused = candidates.filter(isUnused)
        } while (try? await clocks.sleep(retention)) != nil
    }
}
