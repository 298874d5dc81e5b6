// The code of docs/guides/prompt-plugins.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

let translate = Activity("translate") { (text: String, context) in
    try await context.kernel.invoke("Mail", "Translate", arguments: ["input": .string(text), "language": "German"]).text
}

let translator = Agent("translator") { context in
    try await context.invoke("Mail", "Translate")
}

let explainOrder = Activity("explain-order") { (id: String, context) in
    let total = KernelFunction(
        "Total", "Returns an order's total in cents.", parameter: FunctionParameter("id")
    ) { id in
        try await orders.find(id)?.cents ?? 0
    }
    var kernel = context.kernel
    kernel.add(try KernelPlugin("Orders", functions: [total]))
    let template = "Tell the customer that the order costs {{Orders.Total $id}} cents."
    return try await kernel.invokePrompt(template, ["id": .string(id)]).text
}
