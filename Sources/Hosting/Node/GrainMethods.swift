import Foundation
package import OrchestraAssembly
package import OrchestraCore
import OrchestraGrains
import OrchestraSilo
import OrchestraWorkflows

extension AssembledApplication {
    /// The grain types with the names of their commands and queries.
    package var grainMethods: [GrainType: [String: GrainCallRequest.Kind]] {
        var result: [GrainType: [String: GrainCallRequest.Kind]] = [:]
        for grain in [WorkflowGrain.self] + grains {
            result[grain.type] = Self.methods(of: grain)
        }
        return result
    }

    /// A table for help output that lists each grain type and its methods.
    package var grainTable: String {
        let types = grainMethods.sorted { $0.key.name < $1.key.name }
        let width = types.map(\.key.name.count).max() ?? 0
        return types.map { type, methods in
            let name = type.name.padding(toLength: width, withPad: " ", startingAt: 0)
            return "  \(name)  \(methods.keys.sorted().joined(separator: ", "))"
        }.joined(separator: "\n")
    }

    private static func methods<G: Grain>(of grain: G.Type) -> [String: GrainCallRequest.Kind] {
        var methods: [String: GrainCallRequest.Kind] = [:]
        for entry in G.handlers.entries {
            switch entry.content {
            case .turn(.command(let name), _, _, _): methods[name] = .command
            case .query(let name, _, _): methods[name] = .query
            case .turn, .publishes, .keeps: break
            }
        }
        return methods
    }
}
