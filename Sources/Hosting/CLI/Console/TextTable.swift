/// A text table whose columns are as wide as their widest cell.
struct TextTable {
    let lines: [String]

    init(header: [String], rows: [[String]]) {
        // IDs can contain any character, including newlines and control characters.
        let rows = rows.map { $0.map { $0.replacing("\n", with: " ").withoutControlCharacters } }
        let widths = header.indices.map { column in
            ([header] + rows).map { $0[column].count }.max() ?? 0
        }
        lines = ([header] + rows).map { row in
            // Foundation's `padding` counts UTF-16 units, so it would cut off the end of some cells.
            let cells = zip(row, widths).map { $0 + String(repeating: " ", count: $1 - $0.count) }
            return cells.joined(separator: "  ").trimmingTrailingSpaces
        }
    }
}

extension String {
    fileprivate var trimmingTrailingSpaces: String {
        var text = Substring(self)
        while text.last == " " { text.removeLast() }
        return String(text)
    }
}
