extension JSONValue {
    /// Returns this value with the unknown properties of its previous version added.
    ///
    /// - Parameters:
    ///   - old: The previous version of this value.
    ///   - known: The properties that the type recognizes.
    func keepingUnknown(of old: JSONValue, _ known: KnownProperties) -> JSONValue {
        switch (self, old) {
        case (.object(var members), .object(let oldMembers)):
            for old in oldMembers {
                let index = members.firstIndex { $0.name == old.name }
                if let properties = known[old.name] {
                    guard let index else { continue }
                    members[index].value = members[index].value.keepingUnknown(of: old.value, properties)
                } else if index == nil {
                    members.append(old)
                }
            }
            return .object(members)
        case (.array(let elements), .array(let oldElements)):
            return .array(JSONValue.keepUnknown(in: elements, of: oldElements, known.element))
        default: return self
        }
    }

    /// Preserves the unknown properties of array elements.
    ///
    /// Elements have no names, so unchanged elements are matched from both ends. If the length is unchanged, the
    /// remaining elements are assumed to have been modified in place.
    private static func keepUnknown(
        in elements: [JSONValue], of old: [JSONValue], _ known: KnownProperties
    ) -> [JSONValue] {
        let bare = old.map { $0.withoutUnknown(known) }
        guard bare != old else { return elements }
        let first = zip(elements, bare).prefix { $0 == $1 }.count
        let last = zip(elements.dropFirst(first).reversed(), bare.dropFirst(first).reversed()).prefix { $0 == $1 }.count
        let isInPlace = elements.count == old.count
        return elements.indices.map { index in
            if index < first || isInPlace { return elements[index].keepingUnknown(of: old[index], known) }
            guard index >= elements.count - last else { return elements[index] }
            return elements[index].keepingUnknown(of: old[index + old.count - elements.count], known)
        }
    }

    private func withoutUnknown(_ known: KnownProperties) -> JSONValue {
        switch self {
        case .object(let members):
            .object(
                members.compactMap { member in
                    known[member.name].map { (member.name, member.value.withoutUnknown($0)) }
                })
        case .array(let elements): .array(elements.map { $0.withoutUnknown(known.element) })
        default: self
        }
    }
}
