import Orchestra

let triage = Agent("triage", instructions: "Classify the customer's email.", output: .json(Ticket.self))
let desk = Agent(
    "desk", description: "Answers customers.",
    instructions: "You answer customers of a shop. Never promise what no tool has done.",
    tools: [.tool(StockOf.self), .tool(Reserve.self)])

@main
struct DeskApp: OrchestraApplication {
    static let application = Application(grains: [Stock.self], workflows: [AnswerMail.self], agents: [triage, desk])
}
