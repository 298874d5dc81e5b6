/// A single configuration error.
struct ConfigurationProblem: Error {
    var message: String

    /// Describes an unknown key or variable. The value is omitted, because the key may be a misspelled secret.
    init(unknown entry: ConfigurationLayer.Entry, in layer: ConfigurationLayer) {
        let spelling = entry.spelling == "--set" ? entry.key : entry.spelling
        let near = nearest(to: spelling, among: layer.knownSpellings)
        var message =
            layer.origin == "environment"
            ? "Unknown environment variable \(spelling). "
            : "Unknown key \(spelling) (from \(layer.sourceName(of: entry))). "
        if let near { message += "Did you mean \(near)? " }
        self.message = message + "Run `\(commandName) config --describe` to list the valid keys."
    }

    /// Describes a known key whose value is not allowed.
    init(bad entry: ConfigurationLayer.Entry, in layer: ConfigurationLayer, _ description: ConfigurationKeyDescription)
    {
        let text = ResolvedConfiguration.display(entry.text, of: description)
        var value = description.isSecret ? "the given value" : "\"\(text)\""
        if let fileType = entry.fileType, fileType != "text", fileType != description.fileType.rawValue {
            value = "the \(fileType) \(description.isSecret ? "" : text + " ")"
        } else if entry.fileType == "text", description.fileType != .text {
            value = "the text \(value)"
        }
        message =
            "\(description.name) (from \(layer.sourceName(of: entry))) cannot be \(value). "
            + "Expected \(description.allowed)."
    }
}

/// All errors that were found in a configuration.
package struct ConfigurationProblems: Error, CustomStringConvertible {
    package var messages: [String]

    package var description: String {
        messages.count == 1
            ? "Invalid configuration. \(messages[0])"
            : "Invalid configuration:\n" + messages.map { "  - \($0)" }.joined(separator: "\n")
    }
}

/// Returns the known name with the smallest edit distance to a misspelled word, or `nil` if that distance is more than
/// a third of the name's length.
package func nearest(to word: String, among known: [String]) -> String? {
    let candidates = known.map { (name: $0, distance: editDistance(word.lowercased(), $0.lowercased())) }
    guard let best = candidates.min(by: { ($0.distance, $0.name) < ($1.distance, $1.name) }) else { return nil }
    return best.distance * 3 <= best.name.count ? best.name : nil
}

/// Returns the Levenshtein distance: the number of characters that must be inserted, deleted or replaced.
func editDistance(_ left: String, _ right: String) -> Int {
    // Real names are far shorter than this. The limit bounds the cost of a maliciously long variable name.
    let left = Array(left.prefix(200))
    let right = Array(right.prefix(200))
    var previous = Array(0...right.count)
    for (row, character) in left.enumerated() {
        var current = [row + 1]
        for column in right.indices {
            let replaced = previous[column] + (character == right[column] ? 0 : 1)
            current.append(min(replaced, previous[column + 1] + 1, current[column] + 1))
        }
        previous = current
    }
    return previous[right.count]
}
