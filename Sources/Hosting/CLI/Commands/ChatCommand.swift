import ArgumentParser
import Foundation
import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraNode
import OrchestraSilo
import OrchestraWorkflows
import Synchronization

/// `orchestra chat`: a conversation with an agent in a terminal.
struct ChatCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "chat",
        abstract: "Chat with an agent.",
        discussion: """
            Each input line is a message. The agent's reply streams to standard output, and its tool calls go to
            standard error. You can also answer approval requests here. Use --id to continue a conversation.

              \(commandName) chat desk
              \(commandName) chat desk --id chat-7
              echo "Where is my order 17?" | \(commandName) chat desk
            """)

    @Argument(help: ArgumentHelp("The name of a team, or of an agent that has instructions.", valueName: "agent"))
    var agent: String

    @Option(help: ArgumentHelp("The conversation's ID. By default, a new conversation starts.", valueName: "id"))
    var id: String?

    @Option(
        help: ArgumentHelp("A file to send with the first message. Repeat it for several files.", valueName: "file"))
    var attach: [String] = []

    @Flag(help: "Print the model's reasoning to standard error.")
    var reasoning = false

    @Flag(help: "Join the conversation even if a user has started it. That user can read your messages.")
    var shared = false

    @OptionGroup var cluster: SiloOptions

    func run(_ application: AssembledApplication) async throws {
        let agents = application.agents.filter(\.holdsConversations).map(\.name)
        guard agents.contains(agent) else {
            throw OrchestraError(
                .notFound, "There is no conversational agent named \"\(agent)\".",
                nextStep: (agents.isEmpty
                    ? "Add an agent with instructions to the application."
                    : "Use one of: \(agents.joined(separator: ", ")).")
                    + " For an agent from a file, run this command in the directory that contains agents/.")
        }
        var attachments = try attach.map(ChatCommand.attachment)
        let client = try await cluster.client()
        let id = id ?? "chat-\(UUID().uuidString.lowercased().prefix(8))"
        let chat = try await client.conversation(id, with: agent, isShared: shared)
        let isTerminal = isatty(STDIN_FILENO) == 1
        if isTerminal { Console.printError("Conversation \(id) with \(agent). Press Ctrl-D to exit.") }
        while let line = await ChatCommand.line(prompt: isTerminal ? "> " : nil) {
            let text = line.trimmingCharacters(in: .whitespaces)
            if text.isEmpty { continue }
            let isReasoning = Mutex(false)
            let members = Mutex(MemberOutput())
            do {
                _ = try await chat.send(
                    text, attachments: exchange(&attachments, with: []), timeout: .seconds(cluster.timeout ?? 86_400),
                    includesReasoning: reasoning
                ) { event in
                    // End the line of reasoning before any other output.
                    let isPiece = if case .reasoning = event { true } else { false }
                    if isReasoning.withLock({ exchange(&$0, with: isPiece) }), !isPiece { Console.printError("") }
                    if let text = members.withLock({ $0.text(for: event) }) { Console.write(text, to: STDERR_FILENO) }
                    switch event {
                    case .member: break
                    case .text(let piece): Console.write(piece, to: STDOUT_FILENO)
                    case .reasoning(let piece): Console.write(piece, to: STDERR_FILENO)
                    case .restarted: Console.print("\n(The reply was interrupted and starts again.)")
                    case .calling(let calls):
                        Console.print("")
                        for call in calls { Console.printError("  \(call.name) \(call.arguments)") }
                    case .message(let message): ChatCommand.show(message)
                    case .delayed(let reason): Console.printError("  \(reason)")
                    case .approvalRequested(let request): try await prompt(for: request, client, isTerminal: isTerminal)
                    }
                }
            } catch let error as OrchestraError {
                guard isTerminal else { throw error }
                Console.printError("error: \(error.message)")
            }
        }
        // The usage is only a closing remark, so a failure to read it does not fail the chat.
        guard isTerminal, let usage = try? await client.transcript(in: id).usage, usage.totalTokens > 0 else { return }
        let price = usage.cost.map { ", \($0) spent" } ?? ""
        Console.printError("\n\(usage.inputTokens) input tokens, \(usage.outputTokens) output tokens\(price).")
    }

    /// The media types of the files that models can read, by file extension.
    private static let mediaTypes = [
        "png": "image/png", "jpg": "image/jpeg", "jpeg": "image/jpeg", "gif": "image/gif", "webp": "image/webp",
        "pdf": "application/pdf",
    ]

    private static func attachment(at path: String) throws -> Attachment {
        let url = URL(fileURLWithPath: path)
        guard let data = try? Data(contentsOf: url) else {
            throw OrchestraError(
                .invalidArgument, "Cannot read the file \(path).", nextStep: "Check the path after --attach.")
        }
        let isText = !data.contains(0) && String(validating: data, as: UTF8.self) != nil
        let type = mediaTypes[url.pathExtension.lowercased()] ?? (isText ? "text/plain" : "application/octet-stream")
        return Attachment(data: data, mediaType: type, name: url.lastPathComponent)
    }

    private static func show(_ message: ChatMessage) {
        // For a message with tool calls, the `calling` event has already ended the line.
        if message.role == .assistant, message.toolCalls.isEmpty { Console.print("") }
        if message.role == .tool { Console.printError("  → \(message.content.prefix(500))") }
    }

    /// Shows an approval request and, on a terminal, submits the user's decision.
    private func prompt(for request: ApprovalRequest, _ client: OrchestraClient, isTerminal: Bool) async throws {
        Console.printError(request.consoleText)
        if case .unknownOutcome = request.kind {
            return Console.printError(
                "To resolve it: \(programName) workflow resolve \(request.shellArgument) --as happened|retry|failed")
        }
        Console.printError("To approve later: \(programName) workflow approve \(request.shellArgument)")
        guard isTerminal else { return }
        var decision: Approval?
        while decision == nil {
            let reply = await ChatCommand.line(prompt: "y [note]: approve, n [note]: reject, Enter: leave pending > ")
            guard let reply, !reply.allSatisfy(\.isWhitespace) else { return }
            decision = ChatCommand.decision(in: reply)
            if decision == nil { Console.printError("Start with y or n and a space, as in \"y Use a larger font.\"") }
        }
        guard let decision else { return }
        do throws(OrchestraError) {
            try await client.submitApproval(request, decision)
        } catch {
            guard error.code == .conflict else { throw error }
            Console.printError(error.message)
        }
    }

    /// Returns the decision in a reply, or `nil` if it is unclear. A sentence such as "You must not" is no approval.
    static func decision(in reply: String) -> Approval? {
        let words = reply.trimmingWhiteSpace().split(separator: " ", maxSplits: 1).map(String.init)
        let choices = words.count == 1 ? ["y", "yes", "n", "no"] : ["y", "n"]
        guard let first = words.first?.lowercased(), choices.contains(first) else { return nil }
        return Approval(isApproved: first.hasPrefix("y"), note: words.dropFirst().first, decidedBy: NSUserName())
    }

    /// Reads a line on a dedicated thread, because waiting for the user would block the cooperative thread pool.
    private static func line(prompt: String?) async -> String? {
        if let prompt { Console.write(prompt, to: STDERR_FILENO) }
        return await withCheckedContinuation { continuation in
            Thread { continuation.resume(returning: readLine()) }.start()
        }
    }
}
