/// The fast-path `Encoder`, which also acts as its own single-value container.
///
/// In each container, one generic `encode` method satisfies all of the protocol's typed requirements.
struct JSONValueEncoder: Encoder, SingleValueEncodingContainer {
    let output: JSONOutput
    /// The number of containers that enclose the value.
    let depth: Int
    /// The offset at which the value starts.
    let start: Int

    var codingPath: [any CodingKey] { output.noPath }
    var userInfo: [CodingUserInfoKey: Any] { [:] }

    func container<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
        let serial = output.open(isObject: true, depth: depth, start: start)
        return KeyedEncodingContainer(JSONObjectEncoder(output: output, depth: depth + 1, serial: serial))
    }

    func unkeyedContainer() -> any UnkeyedEncodingContainer {
        let serial = output.open(isObject: false, depth: depth, start: start)
        return JSONArrayEncoder(output: output, depth: depth + 1, serial: serial)
    }

    func singleValueContainer() -> any SingleValueEncodingContainer { self }

    func encodeNil() { if isFirst { output.append("null" as StaticString) } }
    func encode<Value: Encodable>(_ value: Value) throws { if isFirst { try output.append(value) } }

    private var isFirst: Bool {
        if output.count != start { output.requestFallback() }
        return output.count == start
    }
}

private struct JSONObjectEncoder<Key: CodingKey>: KeyedEncodingContainerProtocol {
    let output: JSONOutput
    let depth: Int
    let serial: Int

    var codingPath: [any CodingKey] { output.noPath }

    func encodeNil(forKey key: Key) {
        output.beginMember(key.stringValue, depth, serial)
        output.append("null" as StaticString)
    }

    func encode<Value: Encodable>(_ value: Value, forKey key: Key) throws {
        output.beginMember(key.stringValue, depth, serial)
        try output.append(value)
    }

    func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type, forKey key: Key
    ) -> KeyedEncodingContainer<Nested> {
        member(key).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer { member(key).unkeyedContainer() }
    func superEncoder() -> any Encoder { output.unsupportedEncoder }
    func superEncoder(forKey key: Key) -> any Encoder { output.unsupportedEncoder }

    private func member(_ key: Key) -> JSONValueEncoder {
        output.beginMember(key.stringValue, depth, serial)
        return JSONValueEncoder(output: output, depth: depth, start: output.count)
    }
}

private struct JSONArrayEncoder: UnkeyedEncodingContainer {
    let output: JSONOutput
    let depth: Int
    let serial: Int

    var codingPath: [any CodingKey] { output.noPath }
    var count: Int { output.containers.count < depth ? 0 : output.containers[depth - 1].count }

    func encodeNil() {
        output.beginElement(depth, serial)
        output.append("null" as StaticString)
    }

    func encode<Value: Encodable>(_ value: Value) throws {
        output.beginElement(depth, serial)
        try output.append(value)
    }

    func nestedContainer<Nested: CodingKey>(keyedBy type: Nested.Type) -> KeyedEncodingContainer<Nested> {
        element().container(keyedBy: type)
    }

    func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer { element().unkeyedContainer() }
    func superEncoder() -> any Encoder { output.unsupportedEncoder }

    private func element() -> JSONValueEncoder {
        output.beginElement(depth, serial)
        return JSONValueEncoder(output: output, depth: depth, start: output.count)
    }
}

extension JSONOutput {
    /// An empty path. The fast path does not track coding paths, so reading one triggers a fallback to Foundation.
    fileprivate var noPath: [any CodingKey] {
        requestFallback()
        return []
    }

    /// A placeholder for a super encoder. A super encoder can be written out of order, so this triggers a fallback to
    /// Foundation.
    fileprivate var unsupportedEncoder: JSONValueEncoder {
        requestFallback()
        return JSONValueEncoder(output: self, depth: containers.count, start: count)
    }
}
