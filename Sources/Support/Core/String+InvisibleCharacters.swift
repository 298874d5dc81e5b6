extension String {
    /// The text with JSON escapes such as `\u202e` in place of the characters that a reader cannot see.
    ///
    /// Use it for text that an approver reads. Such characters can make 100 look like 001, make two accounts look the
    /// same, or hide instructions for a model. Tabs and line breaks are kept. So are an emoji's selector and one joiner
    /// after a visible character outside ASCII, because emoji and some scripts need them.
    public var escapingInvisibleCharacters: String {
        var text = ""
        var allowsJoiner = false
        var allowsSelector = false
        for scalar in replacing("\r\n", with: "\n").unicodeScalars {
            let isJoiner = scalar == "\u{200C}" || scalar == "\u{200D}"
            let isEmojiSelector = scalar == "\u{FE0F}" && allowsSelector
            if !scalar.isInvisible || isJoiner && allowsJoiner || isEmojiSelector {
                text.unicodeScalars.append(scalar)
            } else {
                for unit in scalar.utf16 {
                    let digits = String(unit, radix: 16)
                    text += "\\u" + String(repeating: "0", count: 4 - digits.count) + digits
                }
            }
            // In an emoji, a joiner can follow the selector.
            allowsJoiner = !scalar.isASCII && !scalar.isInvisible || isEmojiSelector
            allowsSelector = !scalar.isASCII && scalar.properties.isEmoji
        }
        return text
    }
}

extension Unicode.Scalar {
    fileprivate var isInvisible: Bool {
        switch properties.generalCategory {
        case .control: self != "\n" && self != "\t"
        case .format, .lineSeparator, .paragraphSeparator: true
        default: properties.isDefaultIgnorableCodePoint
        }
    }
}
