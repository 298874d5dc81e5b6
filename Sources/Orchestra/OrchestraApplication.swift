import Foundation
public import OrchestraAgents
public import OrchestraSilo
import OrchestraTLS

/// A program made of grains, workflows and agents, with Orchestra's whole command line.
///
/// ```swift
/// @main
/// struct Shop: OrchestraApplication {
///     static let grains: [any Grain.Type] = [Cart.self]
///     static let workflows: [any Workflow.Type] = [Review.self]
///     static let agents = [reviewer]
/// }
/// ```
///
/// The executable then runs its own cluster (`shop up`), each node alone (`shop silo`, `shop agent`, …), and talks to
/// one (`shop run`, `shop call`). Every node of a cluster must run the same executable.
public protocol OrchestraApplication {
    /// The application's own grains; the built-in workflow grain is always there.
    static var grains: [any Grain.Type] { get }
    /// The application's own workflows; `summarize` is always there.
    ///
    /// Versions whose runs have not ended stay in the list beside the present one; see ``Workflow/version``.
    static var workflows: [any Workflow.Type] { get }
    /// The application's own agents; `summarizer` is always there.
    static var agents: [Agent] { get }
    /// Answers all prompts, if the application brings a model of its own. Default: `nil`, the one that the environment and `agent.model` choose.
    ///
    /// ```swift
    /// static let model: (any ChatCompletion)? = OwnModel()       // without its type this is another property, which nobody reads
    /// ```
    static var model: (any ChatCompletion)? { get }
}

extension OrchestraApplication {
    public static var grains: [any Grain.Type] { [] }
    public static var workflows: [any Workflow.Type] { [] }
    public static var agents: [Agent] { [] }
    public static var model: (any ChatCompletion)? { nil }

    /// Runs the command that the arguments name, and ends the process.
    ///
    /// Exit status: 0 success, 1 failure, 2 bad configuration, 64 wrong usage.
    @concurrent public static func main() async {
        TLSContext.prepareLibrary()
        let application = Orchestra(grains: grains, workflows: workflows, agents: agents, model: model)
        exit(await RootCommand.run(arguments: Array(CommandLine.arguments.dropFirst()), of: application))
    }
}
