import OrchestraCore
import OrchestraSilo
import OrchestraTesting

/// An action for `Desk` to perform, such as calling another grain. Actions can be nested and combined.
indirect enum DeskAction: Codable, Sendable {
    case add(Int)
    case addToCounter(Int, key: String)
    case total(counter: String)
    case errand(DeskAction, desk: String)
    case peek(desk: String)
    case both(DeskAction, DeskAction)
    case stop
    case refuse
    case complete
}

struct Run: GrainCommand {
    typealias Reply = Int
    var errand: DeskAction
    init(_ errand: DeskAction) { self.errand = errand }
}

/// A command with a synchronous handler.
struct Note: GrainCommand {
    typealias Reply = Int
    var amount: Int
    var refuses = false
    var completes = false
}

/// An in-memory grain that performs the actions that a test sends to it.
struct Desk: InMemoryGrain {
    static let type: GrainType = "desk"
    static let probe = Probe()
    /// The hooks that the `stop` action awaits, by grain key.
    static let stop = Locked<[String: @Sendable () async throws -> Void]>([:])
    /// The hooks that run during a `Note` turn, by grain key.
    static let meanwhile = Locked<[String: @Sendable () -> Void]>([:])

    var sum = 0

    static let handlers = Handlers<Self> {
        Command(Run.self) { desk, run, turn in
            probe.note("run \(turn.key) \(turn.isNew ? "new" : "old")")
            desk.sum += try await Desk.run(run.errand, &turn)
            return desk.sum
        }
        Command(Note.self) { desk, note, turn in
            probe.note("note \(turn.key) \(turn.isNew ? "new" : "old")")
            desk.sum += note.amount
            meanwhile.value[turn.key]?()
            if note.refuses { throw TestHandlerError() }
            if note.completes { turn.deleteState() }
            return desk.sum
        }
        Query(Total.self) { desk, _ in desk.sum }
        Query(Unanswered.self) { _, _ in throw QueryNotReady() }
    }

    private static func run(_ errand: DeskAction, _ turn: inout InMemoryTurn) async throws -> Int {
        let cluster = turn.cluster
        switch errand {
        case .add(let amount): return amount
        case .addToCounter(let amount, let key):
            return try await cluster.grain(Counter.self, key: key).send(Add(amount: amount))
        case .total(let key): return try await cluster.grain(Counter.self, key: key).query(Total()).value
        case .errand(let errand, let key):
            return try await cluster.grain(Desk.self, key: key).send(Run(errand), timeout: .seconds(3_600))
        case .peek(let key): return try await cluster.grain(Desk.self, key: key).query(Total()).value
        case .both(let one, let other): return try await run(one, &turn) + run(other, &turn)
        case .stop:
            try await stop.value[turn.key]?()
            return 0
        case .refuse: throw TestHandlerError()
        case .complete:
            turn.deleteState()
            return 0
        }
    }
}
