// The code of docs/guides/middleware.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

let redactCards = Middleware.input("redact cards") { message, _ in
    var message = message
    message.text.replace(/[0-9]{16}/, with: "[card]")
    return .change(message)
}

let guardedDesk = Agent(
    "guarded-desk", instructions: "You are the support desk of a shop.", tools: [.tool(Refund.self)],
    middleware: [redactCards])

let useEuros = Middleware.modelRequest("use euros") { request, _ in
    var request = request
    request.messages.append(.system("Quote prices in euros."))
    return .change(request)
}

let shortenResults = Middleware.toolResult("shorten results") { _, result, _ in
    result.text.count > 2_000 ? .change(MessageContent(String(result.text.prefix(2_000)))) : .allow
}

let noPromises = Middleware.output("no promises") { text, _ in
    text.contains("guarantee") ? .reject("The answer makes a promise.") : .allow
}

let reviewGuests = Middleware.toolCall("review guests") { call, context in
    guard call.name == "refund", !context.caller.groups.contains("staff") else { return .allow }
    return .requireApproval(approvers: "leads", timeout: .hours(2))
}

let translateSafely = Activity("translate-safely") { (text: String, context) in
    var kernel = context.kernel
    kernel.middleware = [redactCards]
    return try await kernel.invoke("Mail", "Translate", arguments: ["input": .string(text)]).text
}
