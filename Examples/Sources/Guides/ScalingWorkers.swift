// The code of docs/guides/scaling-workers.md.
// Keep the two in sync; scripts/check-docs compares them.

import Orchestra

let proofreader = Agent("proofreader", concurrency: 500, instructions: "Correct the spelling of the text.")

let loadOrder = Activity("load-order", concurrency: 10) { (id: String, _) in
    try await orders.find(id)
}
