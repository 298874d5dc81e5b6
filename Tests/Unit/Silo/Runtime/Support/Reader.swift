import OrchestraCore
import OrchestraGrains
import OrchestraRecords
import OrchestraSilo

/// A query whose result is never ready.
struct Unanswered: GrainQuery {
    typealias Reply = Int
}

/// A query that fails with the given error code.
struct Fail: GrainQuery {
    typealias Reply = Int
    var code: String
}

/// A grain whose turns query other grains.
struct Reader: Grain, Codable {
    static let type: GrainType = "reader"
    static let probe = Probe()
    /// The hooks that a `stop` order awaits before its query, by grain key.
    static let stop = Locked<[String: @Sendable () async -> Void]>([:])

    var seen: [Int] = []

    struct Look: GrainCommand {
        typealias Reply = Int
        var key: String
    }

    struct Seen: GrainQuery {
        typealias Reply = [Int]
    }

    static let handlers = Handlers<Self> {
        On(.orders) { grain, order, turn in try await grain.execute(order, &turn) }
        Command(Look.self) { grain, look, turn in
            let total = try await turn.query(Total(), of: Counter.type, key: look.key)
            grain.seen.append(total)
            return total
        }
        Query(Seen.self) { grain, _ in grain.seen }
        Query(Unanswered.self) { _, _ in throw QueryNotReady() }
        Query(Fail.self) { _, fail in throw OrchestraError(OrchestraError.Code(rawValue: fail.code), "chosen") }
    }

    private mutating func execute(_ order: AgentTask, _ turn: inout Turn) async throws {
        let words = order.input.split(separator: " ").map(String.init)
        Reader.probe.note("\(words[0]) \(turn.key)")
        switch words[0] {
        case "read": seen.append(try await turn.query(Total(), of: Counter.type, key: words[1]))
        case "read-or-zero":
            do {
                seen.append(try await turn.query(Total(), of: Counter.type, key: words[1]))
            } catch {
                seen.append(0)
            }
        case "stop":
            await Reader.stop.value[turn.key]?()
            seen.append(try await turn.query(Total(), of: Counter.type, key: words[1]))
        case "never": seen.append(try await turn.query(Unanswered(), of: Reader.type, key: turn.key))
        case "fail": seen.append(try await turn.query(Fail(code: words[1]), of: Reader.type, key: turn.key))
        case "seen": seen.append(try await turn.query(Seen(), of: Reader.type, key: words[1]).count)
        case "begin": seen.append(-1)
        default: break
        }
    }
}
