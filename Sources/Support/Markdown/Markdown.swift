import OrchestraCCMark
package import OrchestraCore

/// Parses GitHub Flavored Markdown with cmark-gfm into a tree that a client can show without interpreting markup.
///
/// A node is a string, or an object with `tag`, `children` and a few attributes. The tags are a fixed set of HTML
/// element names. Raw HTML becomes text, an image becomes a link, and a link must use `http`, `https` or `mailto`.
package enum Markdown {
    package typealias Node = StringOr<Element>

    package struct Element: APIValue, Equatable {
        package var tag: String
        package var children: [Node]
        /// The number of the first item of an ordered list.
        package var start: Int?
        /// The URL of a link.
        package var href: String?
    }

    /// The size above which a text is not parsed, in bytes. The parser needs quadratic time for some inputs.
    package static let maximumBytes = 32 << 10
    private static let maximumDepth = 20
    /// The parser fills short table rows with cells, so a small text could otherwise create millions of nodes.
    private static let maximumTableCells = 5_000
    /// The parser passes all open lists for each line. This limits the product of the lines and their widest margin.
    private static let maximumNestingWork = 4_000_000
    private static let marginCharacters = Set(" \t>-+*.)0123456789".utf8)

    /// Many links can refer to one definition, so a small text could otherwise repeat a long URL thousands of times.
    private static let maximumURLBytes = 64 << 10

    private static let tags = [
        "paragraph": "p", "block_quote": "blockquote", "item": "li", "thematic_break": "hr", "linebreak": "br",
        "emph": "em", "strong": "strong", "strikethrough": "del", "table": "table", "table_header": "tr",
        "table_row": "tr",
    ]

    /// Registers the extensions once, because the library's function for that is not thread-safe.
    private static let registration: Void = cmark_gfm_core_extensions_ensure_registered()

    /// Returns the nodes of a text. A text above ``maximumBytes`` is returned as a single string.
    package static func parse(_ text: String) -> [Node] {
        guard text.utf8.count <= maximumBytes, nestingWork(of: text) <= maximumNestingWork else {
            return [.string(text)]
        }
        _ = registration
        let parser = cmark_parser_new(CMARK_OPT_DEFAULT)
        defer { cmark_parser_free(parser) }
        let lines = text.utf8.split { $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
        let columns = lines.map { $0.count { $0 == UInt8(ascii: "|") } }.max() ?? 0
        for name in ["strikethrough"] + (lines.count * columns <= maximumTableCells ? ["table"] : []) {
            cmark_parser_attach_syntax_extension(parser, cmark_find_syntax_extension(name))
        }
        cmark_parser_feed(parser, text, text.utf8.count)
        guard let document = cmark_parser_finish(parser) else { return [.string(text)] }
        defer { cmark_node_free(document) }
        var urlBytes = 0
        return children(of: document, depth: 0, &urlBytes) ?? [.string(text)]
    }

    private static func nestingWork(of text: String) -> Int {
        // The parser skips a byte order mark.
        let lines = text.utf8.trimmingPrefix("\u{FEFF}".utf8).split(omittingEmptySubsequences: false) {
            $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r")
        }
        return lines.count * (lines.map { $0.prefix(while: marginCharacters.contains).count }.max() ?? 0)
    }

    /// Returns `nil` if the nodes are nested too deeply, or if their URLs are too long.
    private static func children(of parent: OpaquePointer, depth: Int, _ urlBytes: inout Int) -> [Node]? {
        guard depth <= maximumDepth else { return nil }
        var nodes: [Node] = []
        var next = cmark_node_first_child(parent)
        while let node = next {
            urlBytes += cmark_node_get_url(node).map { String(cString: $0).utf8.count } ?? 0
            guard urlBytes <= maximumURLBytes, let inner = children(of: node, depth: depth + 1, &urlBytes) else {
                return nil
            }
            nodes.append(convert(node, inner))
            next = cmark_node_next(node)
        }
        return nodes
    }

    private static func convert(_ node: OpaquePointer, _ children: [Node]) -> Node {
        func text(_ pointer: UnsafePointer<CChar>?) -> String {
            // The parser decodes character references, which can be combining marks.
            pointer.map { CombiningMarks.limited(in: String(cString: $0)) } ?? ""
        }
        func element(_ tag: String, content: [Node]? = nil) -> Node {
            .other(Element(tag: tag, children: content ?? children))
        }
        let type = text(cmark_node_get_type_string(node))
        let literal = Node.string(text(cmark_node_get_literal(node)))
        switch type {
        case "softbreak": return .string("\n")
        case "heading": return element("h\(cmark_node_get_heading_level(node))")
        case "code": return element("code", content: [literal])
        case "code_block": return element("pre", content: [literal])
        case "html_block": return element("p", content: [literal])
        case "list" where cmark_node_get_list_type(node) == CMARK_ORDERED_LIST:
            return .other(Element(tag: "ol", children: children, start: Int(cmark_node_get_list_start(node))))
        case "list": return element("ul")
        case "table_cell":
            return element(text(cmark_node_get_type_string(cmark_node_parent(node))) == "table_header" ? "th" : "td")
        case "link", "image":
            let url = text(cmark_node_get_url(node))
            let label = type == "image" ? [.string("Image: ")] + children : children
            guard ["http://", "https://", "mailto:"].contains(where: url.lowercased().hasPrefix)
            else {
                return element("span", content: label)
            }
            return .other(Element(tag: "a", children: label.isEmpty ? [.string(url)] : label, href: url))
        default: return tags[type].map { element($0) } ?? literal
        }
    }
}
