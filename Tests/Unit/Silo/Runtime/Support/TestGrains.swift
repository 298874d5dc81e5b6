import OrchestraCore
import OrchestraRecords
import OrchestraSilo
import OrchestraTesting
import Synchronization

/// The streams of the test grains. They reuse the built-in task record, whose `input` specifies what the turn does.
extension StreamName where Event == AgentTask {
    static var orders: StreamName<AgentTask> { StreamName(topic: "orders") }
    static var receipts: StreamName<AgentTask> { StreamName(topic: "receipts") }
}

func order(_ text: String, key: String, id: String = "") -> AgentTask {
    let never = Timestamp(millisecondsSinceEpoch: 0)
    return AgentTask(taskId: id, workflowId: key, agent: "", input: text, createdAt: never, deadline: never)
}

/// Counts the side effects of handlers. Tests can see them, but the runtime cannot.
final class Probe: Sendable {
    private let counts = Mutex<[String: Int]>([:])

    func note(_ what: String) { counts.withLock { $0[what, default: 0] += 1 } }
    func count(of what: String) -> Int { counts.withLock { $0[what, default: 0] } }
}

struct TestHandlerError: Error, CustomStringConvertible {
    var description: String { "the handler refuses" }
}

struct Add: GrainCommand {
    typealias Reply = Int
    var amount: Int
    var text: String?
}

struct Total: GrainQuery {
    typealias Reply = Int
}

struct Finish: GrainCommand {
    typealias Reply = NoReply
}

/// A counter grain. Some of its orders make the turn fail on purpose.
struct Counter: Grain, Codable, Equatable {
    static let type: GrainType = "counter"
    static let probe = Probe()
    static let notes = DurableList<Int>("notes")

    var total = 0
    var padding = ""
    var seenAt: Int64 = 0

    static let handlers = Handlers<Self> {
        On(.orders) { grain, order, turn in try grain.execute(order, &turn) }
        Publishes(.receipts)
        notes
        Reminder("ring") { grain, turn in
            probe.note("ring \(turn.key)")
            grain.total += 1_000
        }
        Reminder("broken") { grain, _ in
            grain.total += 1
            throw TestHandlerError()
        }
        Command(Add.self) { grain, add, turn in
            guard add.amount >= 0 else {
                probe.note("refuse \(turn.key)")
                throw TestHandlerError()
            }
            probe.note("add \(turn.key)")
            grain.total += add.amount
            return grain.total
        }
        Command(Finish.self) { _, _, turn in
            turn.deleteState()
            return NoReply()
        }
        Query(Total.self) { grain, _ in grain.total }
    }

    private mutating func execute(_ order: AgentTask, _ turn: inout Turn) throws {
        let words = order.input.split(separator: " ").map(String.init)
        let number = words.count > 1 ? Int(words[1]) ?? 0 : 0
        switch words.first {
        case "add":
            total += number
            seenAt = turn.now.millisecondsSinceEpoch
        case "receipt":
            total += number
            try turn.publish(order, to: .receipts, key: turn.key)
        case "shout":
            total += 1
            Counter.probe.note("shout \(turn.key) \(turn.inputIndex)")
            var receipt = order
            receipt.input = String(repeating: "x", count: number)
            try turn.publish(receipt, to: .receipts, key: turn.key)
        case "throw":
            Counter.probe.note("throw \(turn.key)")
            total += 7
            throw TestHandlerError()
        case "throw-twice":
            Counter.probe.note("throw \(turn.key)")
            if Counter.probe.count(of: "throw \(turn.key)") < 3 { throw TestHandlerError() }
            total += 1
        case "grow": padding = String(repeating: "x", count: number)
        case "ring": try turn.schedule("ring", at: turn.now.advanced(by: .milliseconds(number)))
        case "break": try turn.schedule("broken", at: turn.now)
        case "silence": turn.cancelReminder("ring")
        case "complete": turn.deleteState()
        case "note": try turn.append(number, to: Counter.notes)
        case "tell": try turn.tell(Add(amount: number), to: Counter.type, key: words[2])
        case "tell-missing": try turn.tell(Finish(), to: "missing", key: turn.key)
        case "stray": try turn.publish(order, to: .agentTasks, key: turn.key)
        default: break
        }
    }
}

/// A grain whose state decodes asynchronously, as it would if the writer's schema had to be fetched.
struct SlowDecodingGrain: Grain, Codable {
    static let type: GrainType = "ponderous"
    /// If set, decoding waits until this is resolved.
    static let wait = Mutex<OneShot<Void>?>(nil)
    static let probe = Probe()

    var total = 0

    static let handlers = Handlers<Self> {
        Command(Add.self) { grain, add, _ in
            grain.total += add.amount
            return grain.total
        }
        Query(Total.self) { grain, _ in grain.total }
    }

    static var stateFormat: StateFormat<Self> {
        var format = StateFormat<Self>.json
        let decode = format.decode
        format.decode = { _, _ in nil }
        format.decodeSuspending = { state, codec in
            probe.note("decode")
            await wait.withLock { $0 }?.value()
            return try decode(state, codec) ?? SlowDecodingGrain()
        }
        return format
    }
}

/// A grain whose turns suspend.
struct Sleeper: Grain, Codable {
    static let type: GrainType = "sleeper"
    static let probe = Probe()
    static let gate = Mutex<[String: CheckedContinuation<Void, Never>]>([:])

    var naps = 0

    static let handlers = Handlers<Self> {
        On(.orders) { grain, order, turn in
            let key = turn.key
            let input = order.input
            if input == "sleep" {
                probe.note("begun \(key)")
                await withCheckedContinuation { continuation in
                    gate.withLock { $0[key] = continuation }
                }
            }
            grain.naps += 1
        }
        Query(Total.self) { grain, _ in grain.naps }
    }

    static func wake(_ key: String) {
        gate.withLock { $0.removeValue(forKey: key) }?.resume()
    }
}
