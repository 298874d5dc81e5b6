import OrchestraCore
import OrchestraModels

/// A prompt template in Semantic Kernel's template language: `{{$name}}`, `{{'literal'}}` and
/// `{{plugin.function $value name='value'}}`.
///
/// The rendered prompt is markup in which `<message role="…">` elements separate chat messages. To prevent user input
/// from forging a message, variable values and function outputs are escaped. For example, `<` becomes `&lt;`. The
/// kernel unescapes the text before it sends the messages to the model.
public struct PromptTemplate: Sendable {
    /// The values that are trusted to contain markup.
    public struct Trust: Sendable, Hashable {
        /// The lowercase names of the variables whose values are inserted without escaping.
        public var variables: Set<String>
        /// Whether all variable values and function outputs are inserted without escaping.
        public var everything: Bool

        /// Creates a trust setting.
        ///
        /// - Parameters:
        ///   - variables: The case-insensitive names of the variables that are not escaped. The default is none.
        ///   - everything: Whether to disable all escaping. The default is `false`.
        public init(variables: Set<String> = [], everything: Bool = false) {
            self.variables = Set(variables.map { $0.lowercased() })
            self.everything = everything
        }
    }

    /// Calls the function that a template names and returns its output as text.
    typealias FunctionCaller = (TemplateCall, KernelArguments) async throws(KernelError) -> String

    /// The maximum size of a rendered prompt, in bytes.
    private static let maximumRenderedSize = 128 << 20
    /// The part of a rendered prompt that does not count against a worker's memory, in bytes.
    private static let uncountedSize = 32 << 10
    /// The number of copies of a rendered prompt that exist while its markup is parsed.
    private static let copies = 4

    let blocks: [TemplateBlock]
    let trust: Trust

    /// Parses a template.
    ///
    /// - Parameters:
    ///   - template: The template's text.
    ///   - trust: The values that are inserted without escaping. The default is none.
    /// - Throws: ``KernelError`` with `badTemplate`. The message names the line and the invalid block.
    public init(_ template: String, trust: Trust = Trust()) throws(KernelError) {
        blocks = try TemplateParser(template).parse()
        self.trust = trust
    }

    /// The names of the template's variables, without duplicates and in order of first use.
    public var variables: [String] {
        var seen: Set<String> = []
        var names: [String] = []
        func note(_ name: String) {
            if seen.insert(name.lowercased()).inserted { names.append(name) }
        }
        for block in blocks {
            switch block {
            case .variable(let name): note(name)
            case .call(let call):
                if case .variable(let name) = call.positional { note(name) }
                for (_, value) in call.named.sorted(by: { $0.key < $1.key }) {
                    if case .variable(let name) = value { note(name) }
                }
            case .text, .literal: break
            }
        }
        return names
    }

    /// Renders the template. A variable without a value renders as empty text.
    ///
    /// - Parameters:
    ///   - arguments: The values of the variables.
    ///   - memory: The memory against which the prompt counts before it grows. The default counts nothing.
    ///   - functions: A closure that runs each `{{plugin.function …}}` block, in order.
    func render(
        _ arguments: KernelArguments, memory: (any TaskMemory)? = nil, functions: FunctionCaller
    ) async throws(KernelError) -> String {
        var prompt = ""
        func insert(_ text: String, isTrusted: Bool) async throws(KernelError) {
            let size = isTrusted ? text.utf8.count : MarkupEncoding.encodedSize(of: text)
            try await PromptTemplate.reserve(prompt.utf8.count + size, in: memory)
            prompt += size == text.utf8.count ? text : MarkupEncoding.encode(text)
        }
        for block in blocks {
            switch block {
            case .text(let text), .literal(let text):
                prompt += text
            case .variable(let name):
                try await insert(arguments[name]?.text ?? "", isTrusted: isTrusted(variable: name))
            case .call(let call):
                try await insert(functions(call, arguments), isTrusted: trust.everything)
            }
        }
        return prompt
    }

    /// Makes room for a rendered prompt. Escapes and repeated variables can make it many times larger than its input.
    private static func reserve(_ size: Int, in memory: (any TaskMemory)?) async throws(KernelError) {
        guard size <= maximumRenderedSize else {
            throw KernelError(
                .badArgument, "The rendered prompt would have \(size) bytes, and the limit is \(maximumRenderedSize).",
                nextStep: "Pass a shorter input.")
        }
        do {
            try await memory?.grow(to: (size - uncountedSize) * copies)
        } catch {
            throw KernelError(
                ModelError(.overloaded, "The prompt was not rendered: \(error)", cause: error, isRetriable: true))
        }
    }

    private func isTrusted(variable name: String) -> Bool {
        trust.everything || trust.variables.contains(name.lowercased())
    }
}
