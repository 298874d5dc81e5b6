// IncrementalAlterConfigs changes individual topic settings. Settings that the request omits keep their values.

struct IncrementalAlterConfigsRequest: WireRequest {
    typealias Response = AlterConfigsResponse
    static let api = KafkaAPI(.incrementalAlterConfigs, versions: 0...1, flexibleSince: 1)

    var resources: [IncrementalAlterConfigsResource] = []
    var validatesOnly: Bool = false

    mutating func fields(_ wire: inout WireCodec) throws(WireError) {
        try wire.array(&resources)
        try wire.bool(&validatesOnly)
    }
}

struct IncrementalAlterConfigsResource: WireStructure {
    var type: Int8 = 0
    var name: String = ""
    var configs: [IncrementalConfigChange] = []

    mutating func fields(_ wire: inout WireCodec) throws(WireError) {
        try wire.int8(&type)
        try wire.string(&name)
        try wire.array(&configs)
    }
}

struct IncrementalConfigChange: WireStructure {
    var name: String = ""
    /// The operation: 0 to set, 1 to delete, 2 to append to a list, or 3 to remove from a list.
    var operation: Int8 = 0
    var value: String? = nil

    mutating func fields(_ wire: inout WireCodec) throws(WireError) {
        try wire.string(&name)
        try wire.int8(&operation)
        try wire.nullableString(&value)
    }
}
