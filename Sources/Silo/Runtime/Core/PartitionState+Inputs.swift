package import OrchestraCore
import OrchestraGrains
import OrchestraRecords

extension PartitionState {
    /// Returns the offsets at which a partition resumes reading its input topics.
    ///
    /// The progress record is authoritative, because consumer group offsets expire. It lists every input topic from the
    /// first commit onward, so a topic that it does not list has never been read and starts at the beginning.
    ///
    /// If a recorded offset no longer exists, a topic was lost or replaced. Continuing would skip or repeat inputs, so
    /// the partition stops.
    ///
    /// - Parameters:
    ///   - partition: The partition number, for error messages.
    ///   - backlog: The name of the tenant whose backlog resumes, or `nil` for the shared offsets.
    ///   - watermarks: The start and end offsets of each input topic.
    ///   - acceptsGaps: Whether to skip records that were deleted before they were read.
    ///   - overrides: Offsets that replace the recorded ones, because an operator has accepted a loss.
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the progress record contradicts the topics.
    package func inputOffsets(
        of partition: Int32, backlog: String? = nil, watermarks: [String: (low: Int64, high: Int64)],
        acceptsGaps: Bool = false,
        overrides: [String: Int64] = [:]
    ) throws(OrchestraError) -> [String: Int64] {
        guard let progress else {
            guard isEmpty else {
                throw OrchestraError(
                    .badConfiguration, "Partition \(partition) has grain state but no record of its input offsets.",
                    nextStep: "Restore \(Topics.state) from a backup, or start with new topics.")
            }
            return watermarks.mapValues(\.low).merging(overrides) { _, override in override }
        }
        // Keep the offsets of topics that are no longer handled, in case they are handled again.
        let recorded = progress.offsets(ofBacklog: backlog)
        var starts = recorded
        for (topic, range) in watermarks {
            guard let next = overrides[topic] ?? recorded[topic] else {
                starts[topic] = range.low
                continue
            }
            let contradiction = "\(topic)[\(partition)] does not match the partition's state"
            guard next <= range.high else {
                throw OrchestraError(
                    .badConfiguration,
                    "\(contradiction). It ends at offset \(range.high), but was processed up to offset \(next).",
                    nextStep: "Restore the topic, or delete it and run the command `recover --accept-loss \(topic)`.")
            }
            guard next >= range.low || acceptsGaps else {
                throw OrchestraError(
                    .badConfiguration,
                    "\(contradiction). Offsets \(next) to \(range.low - 1) were deleted before they were read.",
                    nextStep:
                        "Restore the topic. If those offsets were only transaction markers, or if the loss is "
                        + "acceptable, start the silos once with silo.input.gaps=accept.")
            }
            starts[topic] = max(next, range.low)
        }
        return starts
    }
}
