// Stubs that the code of the guides uses but does not show.

import Orchestra

struct Order: Codable, Sendable {
    var id: String
    var customer: String
    var cents: Int
}

struct Receipt: Codable, Sendable {
    var number: String
}

struct CardDeclined: Error {}

struct Bank {
    func charge(_ order: Order, idempotencyKey: String) async throws -> Receipt { Receipt(number: idempotencyKey) }
    func refund(_ order: String, cents: Int, idempotencyKey: String?) async throws -> Receipt { Receipt(number: order) }
    func findRefund(_ order: String) async throws -> Receipt? { nil }
}

struct Orders {
    func find(_ id: String) async throws -> Order? { nil }
}

struct Mailer {
    func send(_ text: String, to recipient: String) async throws {}
}

struct Charts {
    func png(year: Int) async throws -> [UInt8] { [] }
}

func addToIndex(_ page: String) async throws {}
func recognizeText(inFile path: String) throws -> String { path }

let bank = Bank()
let orders = Orders()
let mailer = Mailer()
let charts = Charts()

let reserveStock = Activity("reserve-stock") { (_: Order, _) in }
let releaseStock = Activity("release-stock") { (_: Order, _) in }
let checkFraud = Activity("check-fraud") { (_: Order, _) in true }
let checkPrice = Activity("check-price") { (_: String, _) in 100 }

struct Shipment: Workflow {
    var order: Order

    func run(_ context: WorkflowContext) async throws -> String { order.id }
}

struct Report: Workflow {
    var kind: String

    func run(_ context: WorkflowContext) async throws -> String { kind }
}

struct Cart: Workflow {
    var customer: String

    func run(_ context: WorkflowContext) async throws -> String { try await context.waitForSignal("add") }
}

struct Counter: Grain, Codable {
    static let type: GrainType = "counter"
    var count = 0

    struct Add: GrainCommand {
        typealias Reply = Int
        var amount: Int
    }

    struct Read: GrainQuery { typealias Reply = Int }

    static let handlers = Handlers<Self> {
        Command(Add.self) { counter, add, _ in
            counter.count &+= add.amount
            return counter.count
        }
        Query(Read.self) { counter, _ in counter.count }
    }
}
