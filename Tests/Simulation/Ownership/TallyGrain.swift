import OrchestraCore
import OrchestraGrains
import OrchestraRecords
import OrchestraSilo

extension StreamName where Event == AgentTask {
    static var orders: StreamName<AgentTask> { StreamName(topic: "orders") }
    static var receipts: StreamName<AgentTask> { StreamName(topic: "receipts") }
}

struct AddOne: GrainCommand {
    typealias Reply = Int
}

/// A command that always fails, with the current total as its error message.
struct Reject: GrainCommand {
    typealias Reply = Int
}

struct ReadTotal: GrainQuery {
    typealias Reply = Int
}

/// A grain that counts commands and records, so that any lost input, duplicate or stale read shows in its total.
struct Tally: Grain, Codable {
    static let type: GrainType = "tally"

    var total = 0

    static let handlers = Handlers<Self> {
        On(.orders) { grain, order, turn in
            grain.total += 1
            try turn.publish(order, to: .receipts, key: turn.key)
        }
        Publishes(.receipts)
        Command(AddOne.self) { grain, _, _ in
            grain.total += 1
            return grain.total
        }
        Command(Reject.self) { grain, _, _ in
            throw OrchestraError(.conflict, "\(grain.total)")
        }
        Query(ReadTotal.self) { grain, _ in grain.total }
    }
}
