/// Derives the named schemas of an OpenAPI document from `Decodable` types.
///
/// ``JSONSchema`` describes a type in one piece. Here, each structure and enumeration becomes a component that other
/// schemas refer to, so that a client generator creates one class for it. The schemas allow unknown fields, except
/// those of an ``APIRequest`` that rejects them.
package final class SchemaComponents {
    private struct Component {
        var name: String
        /// The schema, or `nil` while it is being derived.
        var schema: JSONValue?
        var sample: Any?
    }

    private var components: [ObjectIdentifier: Component] = [:]

    package init() {}

    /// The components that the schemas returned so far refer to, by name.
    package var schemas: JSONValue {
        .object(components.values.reduce(into: [String: JSONValue]()) { $0[$1.name] = $1.schema })
    }

    /// Returns the schema of a type, which is usually a reference to a component.
    package func schema(of type: (some Decodable).Type) -> JSONValue {
        let notes = SampleNotes()
        _ = SampleDecoder(notes: notes, components: self).sample(type)
        return notes.schema
    }

    /// Requires the values of a type to also match another schema.
    ///
    /// The schema is added as a condition, which validators check and client generators ignore. It replaces any
    /// earlier refinement of the type.
    package func refine(_ type: (some Decodable).Type, with refinement: JSONValue) {
        _ = schema(of: type)
        components[ObjectIdentifier(type)]?.schema?.set("if", ["type": "object"])
        components[ObjectIdentifier(type)]?.schema?.set("then", refinement)
    }

    /// Records a type's schema in the decoder's notes, and returns a sample value if the type accepts one.
    func sample<Value: Decodable>(_ type: Value.Type, with decoder: SampleDecoder) -> Value? {
        if let union = type as? any JSONUnion.Type {
            decoder.notes.note(scalar: ["anyOf": .array(union.alternatives.map { schema(of: $0) })])
            return SampleDecoder(notes: SampleNotes()).sample(type)
        }
        let id = ObjectIdentifier(type)
        if components[id] == nil, let name = name(for: type) { derive(type, named: name) }
        guard let component = components[id] else { return decoder.sampleInline(type) }
        decoder.notes.note(scalar: ["$ref": .string("#/components/schemas/\(component.name)")])
        return component.sample as? Value ?? SampleDecoder(notes: SampleNotes()).sample(type)
    }

    /// Adds the component of a type, unless the type is only another name for a scalar or a collection.
    private func derive<Value: Decodable>(_ type: Value.Type, named name: String) {
        let id = ObjectIdentifier(type)
        // A recursive type finds this entry while it is being sampled.
        components[id] = Component(name: name)
        let notes = SampleNotes()
        let sample = SampleDecoder(notes: notes, components: self).sampleInline(type)
        let request = type as? any APIRequest.Type
        notes.apply(request?.constraints ?? [])
        var schema = notes.schema
        guard ["properties", "enum", "anyOf"].contains(where: { schema[$0] != nil }) else {
            components[id] = nil
            return
        }
        if request?.ignoresUnknownFields ?? true { schema.set("additionalProperties", nil) }
        if let relations = request?.relations, !relations.isEmpty {
            // Client generators ignore `not`, whereas `anyOf` would make them split the type into several classes.
            schema.set("not", ["anyOf": .array(relations.map(\.violationSchema))])
        }
        components[id] = Component(name: name, schema: schema, sample: sample)
    }

    /// Returns an unused name, such as `WorkflowTimes` for `API.Workflow.Times`, or `nil` for a generic type.
    private func name(for type: Any.Type) -> String? {
        let path = String(reflecting: type)
        guard !path.contains("<"), !path.hasPrefix("Swift.") else { return nil }
        // The first part is the module. Parts in parentheses stand for extensions and private scopes.
        let base = path.split(separator: ".").dropFirst().filter { $0 != "API" && !$0.contains("(") }.joined()
            .filter { $0.isASCII && ($0.isLetter || $0.isNumber) }
        let taken = Set(components.values.map(\.name))
        return (1...).lazy.map { $0 == 1 ? base : "\(base)\($0)" }.first { !taken.contains($0) }
    }
}
