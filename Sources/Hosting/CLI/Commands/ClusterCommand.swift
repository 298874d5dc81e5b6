import ArgumentParser
import Foundation
import OrchestraCore
import OrchestraGateway
import OrchestraGrains
import OrchestraHTTPClient
import OrchestraMembershipNetwork
import OrchestraNode
import OrchestraSilo
import OrchestraTransport

/// `orchestra cluster`: inspects and operates a running cluster.
struct ClusterCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cluster", abstract: "Inspect the nodes and partitions of a running cluster, or drain a silo.",
        discussion: """
              \(commandName) cluster members --watch
              \(commandName) cluster placement
              \(commandName) cluster drain silo-2
            """, subcommands: [ClusterMembersCommand.self, ClusterPlacementCommand.self, ClusterDrainCommand.self])
}

/// `orchestra cluster members`: prints one node's view of the membership.
struct ClusterMembersCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "members",
        abstract: "List the cluster's members, as seen by one node.",
        discussion: """
            You can query any gateway, or the admin address that any other node logs when it becomes ready.

              \(commandName) cluster members
              \(commandName) cluster members --watch --node http://gateway:8080
            """)

    @OptionGroup var view: ClusterViewOptions

    func run() async throws {
        try await view.show("members") { json in text(of: try ClusterMembers(json: json)) }
    }

    private func text(of members: ClusterMembers) -> String {
        view.json ? members.json.jsonText : MemberTableText(members).description
    }
}

/// `orchestra cluster placement`: prints the placement of the partitions.
struct ClusterPlacementCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "placement",
        abstract: "List the owner and the standbys of each partition.",
        discussion: """
            You can query any gateway, or the admin address of any silo.

              \(commandName) cluster placement
              \(commandName) cluster placement --watch --node http://gateway:8080
            """)

    @OptionGroup var view: ClusterViewOptions

    func run() async throws {
        try await view.show("placement") { json in
            let placement = try ClusterPlacement(json: json)
            return view.json
                ? placement.json.jsonText : PlacementTableText(placement).description
        }
    }
}

/// `orchestra cluster drain`: moves a silo's partitions to the other silos.
struct ClusterDrainCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drain",
        abstract: "Move all partitions from a silo to the other silos. The silo keeps running.",
        discussion: """
            The command returns when the partitions have moved. You can then stop the silo without affecting callers.
            A graceful shutdown drains the silo automatically. Restart the silo to let it own partitions again.

              \(commandName) cluster drain silo-2
            """)

    @Argument(help: ArgumentHelp("The silo's name.", valueName: "node"))
    var node: String

    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        _ = try await cluster.connect().handle(SiloMessage.drain(silo: node).request(timeLeft: cluster.timeLeft))
        Console.print("Drained \(node).")
    }
}
