/// A passage of a document that an answer is based on.
///
/// A tool offers passages to the model, each with a ``marker``. An answer carries the citations whose markers occur in
/// its text, so a citation always refers to a passage that the model has received.
public struct Citation: Codable, Sendable, Hashable {
    /// The document's name or URL, such as `runbooks/database.md`.
    public var source: String
    /// The line at which the passage starts, from 1, or `nil` if it is unknown.
    public var line: Int?
    /// The passage's heading, or `nil` if it has none.
    public var title: String?

    /// Creates a citation. Each parameter sets the property of the same name.
    public init(source: String, line: Int? = nil, title: String? = nil) {
        self.source = source
        self.line = line
        self.title = title
    }

    /// The text with which a model cites the passage, such as `[runbooks/database.md:12]`.
    public var marker: String { "[\(label)]" }

    private var label: String { line.map { "\(source):\($0)" } ?? source }

    /// Returns the position of the first mention in a text. Models also put several labels into one pair of brackets.
    fileprivate func position(in text: String) -> String.Index? {
        text.ranges(of: label).first { range in
            // A source without a line number can be an ordinary word, so it counts only inside brackets.
            guard line != nil || text[..<range.lowerBound].last(where: "[]".contains) == "[" else { return false }
            let before = text[..<range.lowerBound].last ?? " "
            let after = text[range.upperBound...].first ?? " "
            return !after.isNumber && !after.isLetter && !before.isNumber && !before.isLetter
                && !"/-_.".contains(before)
        }?.lowerBound
    }
}

extension Sequence<Citation> {
    /// Returns the citations that a text mentions, in the order of their first mention.
    package func mentioned(in text: String) -> [Citation] {
        var seen: Set<String> = []
        return filter { seen.insert($0.marker).inserted }
            .compactMap { citation in citation.position(in: text).map { ($0, citation) } }
            .sorted { $0.0 < $1.0 }.map(\.1)
    }
}
