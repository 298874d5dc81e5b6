import OrchestraCore
package import OrchestraKernel

/// Returns the plugin `text` with the functions `upper`, `join`, `fail` and `echo`.
package func textPlugin() throws -> KernelPlugin {
    try KernelPlugin(
        "text",
        functions: [
            KernelFunction("upper", "Upper case.", parameter: FunctionParameter("input", "A text.")) {
                $0.uppercased()
            },
            KernelFunction(
                "join", "Joins two texts.", first: FunctionParameter("first"),
                second: FunctionParameter("second", default: "?")
            ) { first, second in "\(first)+\(second)" },
            KernelFunction("fail", "Always fails.") { (_: FunctionContext) -> String in
                throw KernelError(.functionFailed, "no luck today")
            },
            KernelFunction("echo", "Returns its arguments.") { (context: FunctionContext) in context.arguments.json },
        ])
}
