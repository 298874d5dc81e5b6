import Foundation
public import OrchestraAgents
import OrchestraTLS

/// A program that runs an application with the complete Orchestra command-line interface.
///
/// ```swift
/// @main
/// struct Shop: OrchestraApplication {
///     static let application = Application(grains: [Cart.self], workflows: [Review.self], agents: [reviewer])
/// }
/// ```
///
/// The executable can run a local cluster (`shop up`), run individual nodes (`shop silo`, `shop agent`, `shop
/// gateway`), and act as a client (`shop run`, `shop call`). All nodes of a cluster must run the same executable.
public protocol OrchestraApplication {
    /// The grains, workflows, agents and activities that the program runs. Pass the same value to `TestCluster`.
    static var application: Application { get }
}

extension OrchestraApplication {
    /// Runs the command in the process's arguments, and then exits.
    ///
    /// The exit status is 0 for success, 1 for a failure, 2 for an invalid configuration, and 64 for a usage error.
    @concurrent public static func main() async {
        TLSContext.prepareLibrary()
        exit(await RootCommand.run(arguments: Array(CommandLine.arguments.dropFirst()), of: application))
    }
}
