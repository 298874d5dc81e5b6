package import Logging
package import OrchestraAvroRegistry
import OrchestraCore
package import OrchestraGrains
package import OrchestraKafka

/// The three places in which a cluster stores data.
package struct ClusterStorage: Sendable {
    static let timeout = Duration.seconds(30)

    let kafka: KafkaConfiguration
    let codec: RecordCodec
    package let blobs: any BlobStore
    let logger: Logger

    package init(kafka: KafkaConfiguration, registry: SchemaRegistryClient, blobs: any BlobStore, logger: Logger) {
        self.kafka = kafka
        self.blobs = blobs
        self.logger = logger
        codec = RecordCodec(registry: registry, names: kafka.names)
    }
}

extension Bytes {
    /// The schema id of a value in Confluent's wire format.
    var schemaID: Int32? { count >= 5 && first == 0 ? prefix(5).reduce(0) { $0 << 8 | Int32($1) } : nil }
}
