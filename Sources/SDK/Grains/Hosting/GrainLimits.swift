/// Limits on turns, state and memory. Sizes are in bytes.
package struct GrainLimits: Sendable, Hashable {
    /// The maximum size of a grain's encoded state before compression. The default is 1 MiB plus 64 KiB, so that a
    /// workflow can store the largest input that a gateway accepts.
    package var maximumStateSize = (1 << 20) + (64 << 10)
    /// The maximum size of a record that a turn sends. The default is 64 KiB below the topics' `max.message.bytes`.
    package var maximumRecordSize = Topics.maximumMessageSize - (64 << 10)
    /// The maximum total size of the records that one turn sends.
    package var maximumTurnBytes = 16 << 20
    /// The maximum number of reminders per grain.
    package var maximumTimers = 256
    /// The timeout of a turn, including retries.
    package var turnTime = Duration.seconds(2)
    /// The deduplication window for request ids that callers supply.
    package var requestWindow = Duration.seconds(86_400)
    /// The time for which a generated request id is deduplicated after its call's deadline. It allows for clock skew.
    package var clockSkewMargin = Duration.seconds(30)
    /// The interval at which recorded replies expire. Expiring them in groups lets an idle partition commit less often.
    package var replyExpiryInterval = Duration.seconds(5)
    /// The maximum number of bytes of a record's value that a dead letter includes.
    package var deadLetterPayload = 16 << 10
    /// The minimum size at which state is compressed.
    package var compressionThreshold = 1 << 10

    /// The maximum number of records in a batch.
    package var maximumBatchRecords = 512
    /// The maximum input size of a batch. A batch may exceed it by one record.
    package var maximumBatchBytes = 4 << 20
    /// The time for which a partition's input buffer must be full before the tenants that fill it get backlogs.
    package var floodDetectionTime = Duration.seconds(1)
    /// The number of bytes that one batch loads from the local store for a tenant. It may exceed this by one grain.
    package var maximumTenantLoadBytes = 4 << 20
    /// The number of bytes that a tenant can load into a silo's full cache before its further loads wait for evictions.
    package var maximumTenantOverflowBytes = 256 << 20
    /// The number of bytes that one batch commits for a tenant. A single input may exceed it.
    package var maximumTenantOutputBytes = 16 << 20
    /// The maximum number of calls in a partition's mailbox.
    package var maximumQueuedCalls = 1_024
    /// The maximum total size of the calls in a partition's mailbox.
    package var maximumQueuedCallBytes = 16 << 20
    /// The maximum number of queries per partition that wait for a version or an offset.
    package var maximumWaitingQueries = 8_192
    /// The maximum number of decoded grains that a partition caches.
    package var maximumLiveGrains = 2_048
    /// The maximum total encoded size of the decoded grains that a partition caches.
    package var maximumLiveBytes = 16 << 20
    /// The maximum number of in-memory grains per partition.
    package var maximumInMemoryGrains = 16_384
    /// The idle time after which a grain is evicted. Eviction happens between half of this time and all of it.
    ///
    /// A durable grain loses only its decoded state and is decoded again when needed. An in-memory grain loses its
    /// state.
    package var idleTime = Duration.seconds(15 * 60)
    /// The maximum number of asynchronous turns that a partition runs concurrently.
    package var maximumConcurrentTurns = 64
    /// The maximum encoded state of all grains on a silo, standbys included. Above this limit, the silo stops consuming
    /// input and rejects commands until state is deleted.
    package var maximumSiloStateBytes = 64 << 30
    /// The size of the grains that a silo with local stores keeps in memory.
    package var cacheBytes = 96 << 20
    /// The maximum size of the state that cannot be evicted, such as recorded replies and changes that a full disk has
    /// refused. Above this limit, the silo behaves as it does above ``maximumSiloStateBytes``.
    package var maximumMemoryBytes: Int { cacheBytes + (1 << 30) }
    /// The longest time for which a committed change waits before it is written to the local store.
    package var flushInterval = Duration.seconds(5)
    package var quotas = TenantQuotas()
    /// The external topics that turns may publish to, or `nil` in a test cluster, which allows all topics.
    package var externalTopics: Set<String>?

    package init() {}
}
