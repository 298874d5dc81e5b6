import Foundation
import OrchestraRecords
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests schema evolution of stored grain state: added, removed and retyped properties.
@Suite(.timeLimit(.minutes(5))) struct StateChangesTests {
    @Test func oldAndNewVersionsShareState() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        func bench(_ grain: any Grain.Type, _ node: String) throws -> PartitionBench {
            try PartitionBench(log: log, codec: codec, grains: [grain], nodeID: node)
        }
        try await bench(OldAccount.self, "silo-1").serve { bench in
            _ = try await bench.account(OldAccount.self).send(Add(amount: 5))
        }
        try await bench(NewAccount.self, "silo-2").serve { bench in
            let account = try bench.account(NewAccount.self)
            #expect(try await account.query(ShowAccount()).value == "5 EUR Berlin 2")
            _ = try await account.send(Exchange(currency: "USD", city: "Boston"))
        }
        try await bench(OldAccount.self, "silo-3").serve { bench in
            let total = try await bench.account(OldAccount.self).send(Add(amount: 4))
            #expect(total == 9)
        }
        try await bench(NewAccount.self, "silo-4").serve { bench in
            let answer = try await bench.account(NewAccount.self).query(ShowAccount()).value
            #expect(answer == "9 USD Boston 2", "the older version preserves unknown properties")
        }
    }

    @Test func errorNamesPropertyWhoseTypeChanged() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let first = try PartitionBench(log: log, codec: codec, grains: [OldAccount.self])
        try await first.serve { _ = try await $0.account(OldAccount.self).send(Add(amount: 5)) }
        let second = try PartitionBench(log: log, codec: codec, grains: [WrittenAccount.self], nodeID: "silo-2")
        try await second.serve { bench in
            let account = try bench.account(WrittenAccount.self)
            let reason = #""total" of WrittenAccount must be a string, not a number"#
            let refused = await #expect(throws: OrchestraError.self) { try await account.send(Finish()) }
            #expect(refused?.code == .quarantined)
            #expect(refused?.message.contains(reason) == true, "\(refused?.message ?? "")")
            let unanswered = await #expect(throws: OrchestraError.self) { try await account.query(Total()) }
            #expect(unanswered?.code == .quarantined)
            #expect(unanswered?.message == refused?.message)
        }
    }

    @Test func errorNamesMissingPropertyInArrayElement() throws {
        let coder = JSONStateCoder { Ledger() }
        let error = #expect(throws: JSONMismatch.self) { try coder.decode(#"{"entries":[{"note":"a"}]}"#) }
        #expect(error?.description == #"Ledger needs "entries[0].amount""#)
    }

    /// Each case has three parts: JSON from a newer version with an unknown `extra` property, the change that a turn
    /// makes, and the expected JSON afterwards.
    @Test(arguments: [
        Change(
            old: #"{"entries":[],"extra":{"b":1.50,"a":"ä"},"pending":{},"state":{"closed":{}}}"#, turn: { _ in },
            new: #"{"entries":[],"extra":{"a":"ä","b":1.50},"pending":{},"state":{"closed":{}}}"#),
        // Properties that the turn removes are known to this version, so they are dropped.
        Change(
            old: #"{"entries":[],"extra":1,"note":"x","pending":{"a":1,"b":2},"state":{"open":{"by":"ada"}}}"#,
            turn: {
                $0.note = nil
                $0.pending["a"] = nil
                $0.state = .closed
            }, new: #"{"entries":[],"extra":1,"pending":{"b":2},"state":{"closed":{}}}"#),
        // Elements keep their unknown properties when an earlier element is removed.
        Change(
            old:
                #"{"entries":[{"amount":1,"extra":1},{"amount":2,"extra":2},{"amount":3,"extra":3}],"pending":{},"state":{"closed":{}}}"#,
            turn: { $0.entries.remove(at: 1) },
            new: #"{"entries":[{"amount":1,"extra":1},{"amount":3,"extra":3}],"pending":{},"state":{"closed":{}}}"#),
        // Elements keep their unknown properties when an element is appended.
        Change(
            old: #"{"entries":[{"amount":1,"extra":1}],"pending":{},"state":{"closed":{}}}"#,
            turn: { $0.entries.append(Ledger.Entry(amount: 7)) },
            new: #"{"entries":[{"amount":1,"extra":1},{"amount":7}],"pending":{},"state":{"closed":{}}}"#),
        // An element keeps its unknown properties when it is modified.
        Change(
            old: #"{"entries":[{"amount":1,"extra":1},{"amount":2,"extra":2}],"pending":{},"state":{"closed":{}}}"#,
            turn: { $0.entries[0].amount = 9 },
            new: #"{"entries":[{"amount":9,"extra":1},{"amount":2,"extra":2}],"pending":{},"state":{"closed":{}}}"#),
    ])
    func unknownPropertiesSurvive(_ change: Change) throws {
        let coder = JSONStateCoder { Ledger() }
        var ledger = try coder.decode(change.old)
        change.turn(&ledger)
        let new = try coder.encode(ledger) { Bytes(change.old.utf8) }
        #expect(new == Bytes(change.new.utf8))
        #expect(try coder.encode(coder.decode(change.new)) { new } == new, "equal states encode to equal bytes")
    }

    @Test func decodeOnlyKeyIsDropped() throws {
        let coder = JSONStateCoder { Renamed() }
        var renamed = try coder.decode(#"{"count":3,"extra":1}"#)
        renamed.total += 1
        let old = Bytes(#"{"count":3,"extra":1}"#.utf8)
        #expect(try coder.encode(renamed) { old } == Bytes(#"{"extra":1,"total":4}"#.utf8))
    }

    @Test func stateWithADateSurvivesANewProperty() throws {
        struct Visit: Codable {
            var at = Date(timeIntervalSince1970: 0)
            var count = 7
        }
        let visit = try JSONStateCoder { Visit() }.decode(#"{"at":"2027-01-04T08:00:00.000Z"}"#)
        #expect(visit.at == Date(timeIntervalSince1970: 1_799_049_600) && visit.count == 7)
    }

    struct Change: Sendable {
        var old: String
        var turn: @Sendable (inout Ledger) -> Void
        var new: String

        init(old: String, turn: @escaping @Sendable (inout Ledger) -> Void, new: String) {
            self.old = old
            self.turn = turn
            self.new = new
        }
    }
}

extension JSONStateCoder {
    fileprivate func decode(_ text: String) throws -> G { try decode(Bytes(text.utf8)) }
}

extension PartitionBench {
    fileprivate func account<G: Grain>(_ type: G.Type) throws -> GrainReference<G> {
        try OrchestraClient(handler: self).grain(type, key: "ada")
    }
}

private struct ShowAccount: GrainQuery {
    typealias Reply = String
}

private struct Exchange: GrainCommand {
    typealias Reply = NoReply
    var currency: String
    var city: String
}

private struct OldAccount: Grain, Codable {
    static let type: GrainType = "account"
    var total = 0
    var holder = Holder()

    struct Holder: Codable {
        var age = 2
    }

    static let handlers = Handlers<Self> {
        Command(Add.self) { account, add, _ in
            account.total += add.amount
            return account.total
        }
    }
}

private struct NewAccount: Grain, Codable {
    static let type: GrainType = "account"
    var total = 0
    var holder = Holder()
    var currency = "EUR"

    struct Holder: Codable {
        var age = 1
        var address = Address()
    }

    struct Address: Codable {
        var city = "Berlin"
    }

    static let handlers = Handlers<Self> {
        Command(Exchange.self) { account, exchange, _ in
            account.currency = exchange.currency
            account.holder.address.city = exchange.city
            return NoReply()
        }
        Query(ShowAccount.self) { account, _ in
            "\(account.total) \(account.currency) \(account.holder.address.city) \(account.holder.age)"
        }
    }
}

private struct WrittenAccount: Grain, Codable {
    static let type: GrainType = "account"
    var total = ""

    static let handlers = Handlers<Self> {
        Command(Finish.self) { _, _, _ in NoReply() }
        Query(Total.self) { account, _ in account.total.count }
    }
}

struct Ledger: Grain, Codable {
    static let type: GrainType = "ledger"
    static let handlers = Handlers<Self> {}
    var entries: [Entry] = []
    var pending: [String: Int] = [:]
    var note: String?
    var state = State.closed

    struct Entry: Codable {
        var amount: Int
        var note: String?
    }

    enum State: Codable {
        case open(by: String)
        case closed
    }
}

/// Decodes `total` from `count`, which was its name in earlier versions.
private struct Renamed: Grain, Codable {
    static let type: GrainType = "renamed"
    static let handlers = Handlers<Self> {}
    var total = 0

    enum CodingKeys: CodingKey { case total, count }

    init() {}

    init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        total = try container.decodeIfPresent(Int.self, forKey: .count) ?? container.decode(Int.self, forKey: .total)
    }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(total, forKey: .total)
    }
}
