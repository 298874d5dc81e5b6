import Orchestra

/// A balance. A transfer subtracts in one partition and adds in another, so a torn backup changes the total.
struct Account: Grain, Codable {
    static let type: GrainType = "account"
    var balance = 0

    /// Adds the amount to this account, and then moves it along a route. The last account keeps it.
    struct Pass: GrainCommand {
        typealias Reply = NoReply
        var amount: Int
        var route: [String]
    }

    struct Transfer: GrainCommand {
        typealias Reply = Int
        var amount: Int
        var route: [String]
    }

    struct Read: GrainQuery {
        typealias Reply = Int
    }

    static let handlers = Handlers<Self> {
        Command(Transfer.self) { account, transfer, turn in
            try account.send(transfer.amount, along: transfer.route, &turn)
            return account.balance
        }
        Command(Pass.self) { account, pass, turn in
            account.balance += pass.amount
            try account.send(pass.amount, along: pass.route, &turn)
            return NoReply()
        }
        Query(Read.self) { account, _ in account.balance }
    }

    private mutating func send(_ amount: Int, along route: [String], _ turn: inout Turn) throws {
        guard let next = route.first else { return }
        balance -= amount
        try turn.tell(Pass(amount: amount, route: Array(route.dropFirst())), to: Account.type, key: next)
    }
}

/// Sets its search attributes, and waits for the signal `go` if `waits` is set.
struct Tagged: Workflow {
    var attributes: [String: String]
    var waits: Bool?
    var padding: String?

    func run(_ context: WorkflowContext) async throws -> String {
        for (name, value) in attributes { try context.setSearchAttribute(value, for: name) }
        guard waits == true else { return "done" }
        return
            "\(try await context.waitForSignal("go", timeout: .days(36_500), step: "go")) \(padding?.utf8.count ?? 0)"
    }
}
