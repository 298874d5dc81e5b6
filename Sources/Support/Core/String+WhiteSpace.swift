extension String {
    /// Returns the string without leading and trailing whitespace or newlines.
    package func trimmingWhiteSpace() -> String {
        guard let start = unicodeScalars.firstIndex(where: { !$0.properties.isWhitespace }),
            let end = unicodeScalars.lastIndex(where: { !$0.properties.isWhitespace })
        else { return "" }
        return String(unicodeScalars[start...end])
    }
}
