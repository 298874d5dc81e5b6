/// A piece of a parsed prompt template.
enum TemplateBlock: Sendable, Hashable {
    /// Text that is copied unchanged.
    case text(String)
    /// `{{$name}}`
    case variable(String)
    /// `{{'text'}}`
    case literal(String)
    /// `{{plugin.function $a name='v'}}`
    case call(TemplateCall)
}

/// A function call inside a template.
struct TemplateCall: Sendable, Hashable {
    /// An argument's value, which is a literal or a variable.
    enum Value: Sendable, Hashable {
        case literal(String)
        case variable(String)
    }

    /// The plugin's name, or `nil` if the template names only the function.
    var plugin: String?
    var function: String
    /// The unnamed argument, which is passed to the function's first parameter.
    var positional: Value?
    var named: [String: Value] = [:]
}
