import OrchestraCore
import OrchestraGrains
import OrchestraSilo

/// The state that a ``Board`` reports.
struct BoardState: Codable, Sendable, Hashable {
    /// The token of the first command that the activation handled, which identifies the activation.
    var activation: String
    /// The number of commands that the activation has handled.
    var count: Int
    /// The total of the ``Tally`` with the same key, if the command queried it.
    var total: Int?
}

/// Updates the board synchronously, so the turn can run inline.
struct Note: GrainCommand {
    typealias Reply = BoardState
    /// The name of the activation, if this command starts one.
    var token: String
}

/// Queries the ``Tally`` with the same key, and then updates the board.
struct Consult: GrainCommand {
    typealias Reply = BoardState
    var token: String
}

struct ReadBoard: GrainQuery {
    typealias Reply = BoardState
}

/// An in-memory grain whose replies identify its activation.
struct Board: InMemoryGrain, Codable {
    static let type: GrainType = "board"

    var activation = ""
    var count = 0

    static let handlers = Handlers<Self> {
        Command(Note.self) { board, note, _ in board.increment(note.token) }
        Command(Consult.self) { board, consult, turn in
            let total = try await turn.cluster.grain(Tally.self, key: turn.key).query(ReadTotal()).value
            var state = board.increment(consult.token)
            state.total = total
            return state
        }
        Query(ReadBoard.self) { board, _ in BoardState(activation: board.activation, count: board.count) }
    }

    private mutating func increment(_ token: String) -> BoardState {
        if count == 0 { activation = token }
        count += 1
        return BoardState(activation: activation, count: count)
    }
}
