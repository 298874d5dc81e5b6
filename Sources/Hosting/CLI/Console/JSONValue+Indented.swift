import OrchestraCore

extension JSONValue {
    /// The value as pretty-printed JSON, with one line for each member and element.
    var indentedText: String { indentedText("\n") }

    private func indentedText(_ newline: String) -> String {
        let inner = newline + "  "
        switch self {
        case .array(let elements) where !elements.isEmpty:
            return "[" + elements.map { inner + $0.indentedText(inner) }.joined(separator: ",") + newline + "]"
        case .object(let members) where !members.isEmpty:
            let lines = members.map { inner + JSONValue.string($0.name).jsonText + ": " + $0.value.indentedText(inner) }
            return "{" + lines.joined(separator: ",") + newline + "}"
        default: return jsonText
        }
    }
}
