/// Records the properties that a type recognizes while ``LayeredDecoder`` decodes it.
final class PropertyNotes {
    private(set) var known: KnownProperties

    init(_ known: KnownProperties) { self.known = known }

    /// Records an object or array at a path.
    func recordContainer(at place: [PropertyStep]) { known.change(at: place[...]) { $0.recordContainer() } }

    /// Records an array at a path.
    func recordArray(at place: [PropertyStep]) { known.change(at: place[...]) { $0.open() } }

    /// Records an object at a path, and which of its members the coding keys accept.
    func recordObject(
        _ keys: any CodingKey.Type, of object: KeyedDecodingContainer<AnyKey>, at place: [PropertyStep]
    ) {
        known.change(at: place[...]) { properties in
            guard !PropertyNotes.isOpen(keys) else { return properties.open() }
            for key in object.allKeys {
                properties.add(key.stringValue.jsonName, isKnown: keys.init(stringValue: key.stringValue) != nil)
            }
        }
        for key in object.allKeys where (try? object.superDecoder(forKey: key).holdsMembers) == true {
            recordContainer(at: place + [step(to: key.stringValue, keys)])
        }
    }

    func step(to name: String, _ keys: any CodingKey.Type) -> PropertyStep {
        PropertyNotes.isOpen(keys) ? .any : .name(name.jsonName)
    }

    /// Returns whether a key type accepts any name, as a dictionary's does.
    private static func isOpen(_ keys: any CodingKey.Type) -> Bool { keys.init(stringValue: "\0") != nil }
}

extension String {
    /// The JSON-escaped bytes of the string, without quotes.
    var jsonName: [UInt8] {
        Array(JSONValue.string(self).jsonBytes.dropFirst().dropLast())
    }
}
