/// Copies of the prompts in `Prompts/` that are compiled into the binary. A test checks that they match the files.
package enum EmbeddedPrompts {
    struct Prompt {
        var plugin: String
        var function: String
        var skprompt: String
        var configuration: String
    }

    static let all = [textSummarize]

    static let textSummarize = Prompt(
        plugin: "Text", function: "Summarize",
        skprompt: "Summarize this text: {{$input}}",
        configuration: #"""
            {
              "schema": 1,
              "name": "Summarize",
              "description": "Summarizes a text in a few sentences.",
              "template_format": "semantic-kernel",
              "input_variables": [
                {
                  "name": "input",
                  "description": "The text to summarize.",
                  "is_required": true
                }
              ],
              "output_variable": {
                "description": "The summary."
              },
              "execution_settings": {
                "default": {
                  "temperature": 0.2,
                  "max_tokens": 300
                }
              }
            }
            """#)

    /// Returns the built-in prompts as plugins.
    ///
    /// - Throws: ``KernelError`` with `badPromptFolder`, but only if an embedded prompt is invalid.
    package static func plugins() throws(KernelError) -> [KernelPlugin] {
        var plugins: [KernelPlugin] = []
        for prompt in all {
            let file = "the built-in prompt \(prompt.plugin).\(prompt.function)"
            let function = try PromptFolder.function(
                named: prompt.function, template: prompt.skprompt,
                configuration: PromptConfiguration(parsing: prompt.configuration, file: file), file: file)
            plugins.append(try KernelPlugin(prompt.plugin, functions: [function]))
        }
        return plugins
    }
}
