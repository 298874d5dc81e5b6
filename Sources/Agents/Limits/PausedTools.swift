public import OrchestraCore
public import OrchestraGrains
import OrchestraWorkflows

/// A tool that an operator has paused for the whole cluster.
public struct ToolPause: Codable, Sendable, Hashable {
    /// The tool's name.
    public var tool: String
    /// The operator's explanation, which waiting conversations show as their custom status.
    public var reason: String?
    /// The time at which the tool was paused.
    public var since: Timestamp
}

/// The one grain that lists the paused tools. A worker queries it before each tool call.
struct PausedTools: BuiltInGrain, Codable {
    static let type: GrainType = "paused-tools"
    static let access = AccessPolicy<Self>(
        [
            .command(Pause.self, requiring: [.operateCluster]),
            .command(Resume.self, requiring: [.operateCluster]),
            .query(List.self, requiring: [.read, .manage, .decide]),
        ], isShared: true)
    /// An operator must be able to stop a tool even if a silo is full.
    static let options = GrainOptions(essentialCommands: [Pause.name, Resume.name])
    static let key = "cluster"
    private static let maximumCount = 250

    private var pauses: [String: ToolPause] = [:]

    struct Pause: GrainCommand {
        typealias Reply = NoReply
        var tool: String
        var reason: String?
    }

    struct Resume: GrainCommand {
        /// Whether the tool was paused.
        typealias Reply = Bool
        var tool: String
    }

    struct Find: GrainQuery {
        typealias Reply = ToolPause?
        var tool: String
    }

    struct List: GrainQuery {
        typealias Reply = [ToolPause]
    }

    static let handlers = Handlers<Self> {
        Command(Pause.self) { grain, pause, turn in
            guard Agent.isValid(pause.tool), pause.reason?.unicodeScalars.count ?? 0 <= 500 else {
                throw OrchestraError(
                    .invalidArgument, "The tool's name or the reason is invalid.",
                    nextStep:
                        "Use 1 to 100 of A-Z a-z 0-9 . _ - for the name, and at most 500 characters for the reason.")
            }
            guard grain.pauses[pause.tool] != nil || grain.pauses.count < maximumCount else {
                throw OrchestraError(.conflict, "\(maximumCount) tools are paused.", nextStep: "Resume some of them.")
            }
            let since = grain.pauses[pause.tool]?.since ?? turn.now
            grain.pauses[pause.tool] = ToolPause(tool: pause.tool, reason: pause.reason, since: since)
            return NoReply()
        }
        Command(Resume.self) { grain, resume, _ in grain.pauses.removeValue(forKey: resume.tool) != nil }
        Query(Find.self) { grain, find, _ in grain.pauses[find.tool] }
        Query(List.self) { grain, _, _ in grain.pauses.values.sorted { $0.tool < $1.tool } }
    }
}

extension OrchestraClient {
    /// Pauses a tool for all agents and tenants. New calls wait until it is resumed, and running calls finish.
    ///
    /// - Parameters:
    ///   - name: The name by which models call the tool.
    ///   - reason: An explanation of at most 500 characters, which users of waiting conversations can see. The default
    ///     is none.
    /// - Throws: `OrchestraError` with `forbidden` if the client acts for a user or a tenant.
    public func pauseTool(_ name: String, reason: String? = nil) async throws(OrchestraError) {
        _ = try await pausedToolsForOperator().send(PausedTools.Pause(tool: name, reason: reason))
    }

    /// Resumes a paused tool.
    ///
    /// - Returns: Whether the tool was paused.
    /// - Throws: `OrchestraError` with `forbidden` if the client acts for a user or a tenant.
    @discardableResult
    public func resumeTool(_ name: String) async throws(OrchestraError) -> Bool {
        guard Agent.isValid(name) else { throw OrchestraError(.invalidArgument, "The tool's name is invalid.") }
        return try await pausedToolsForOperator().send(PausedTools.Resume(tool: name))
    }

    /// Returns the paused tools, sorted by name.
    public func pausedTools() async throws(OrchestraError) -> [ToolPause] {
        try await acrossTenants.grain(PausedTools.self, key: PausedTools.key).query(PausedTools.List()).value
    }

    private func pausedToolsForOperator() throws(OrchestraError) -> GrainReference<PausedTools> {
        // The silo checks the scopes of a user, but it trusts the code that runs for one.
        guard caller.authority != .application, tenant ?? Tenant.none == Tenant.none else {
            throw OrchestraError(
                .forbidden, "Pausing a tool affects all tenants, so a user or a tenant cannot do it.",
                nextStep: "Use the command line, or the HTTP API with the scope cluster:operate.")
        }
        return try grain(PausedTools.self, key: PausedTools.key)
    }
}

extension AgentContext {
    /// Returns whether an operator has paused a tool. During an outage, it throws, so that the task is retried.
    func isPaused(_ tool: String) async throws(OrchestraError) -> Bool {
        do throws(OrchestraError) {
            return try await cluster.acrossTenants.grain(PausedTools.self, key: PausedTools.key)
                .query(PausedTools.Find(tool: tool)).value != nil
        } catch {
            throw OrchestraError(.unavailable, "Cannot check whether \(tool) is paused: \(error.message)", cause: error)
        }
    }
}

extension WorkflowContext {
    /// Waits durably until a tool is no longer paused.
    ///
    /// The interval between checks is a twentieth of the time waited so far, from 1 second to 5 minutes. A short pause
    /// then ends promptly, and a long one adds few steps to the journal.
    func waitUntilResumed(_ tool: String, step: String) async throws {
        let start = now
        defer { setCustomStatus("") }
        for check in 1... {
            let pause = try await query(
                PausedTools.self, key: PausedTools.key, PausedTools.Find(tool: tool), step: "\(step), check \(check)",
                timeout: .days(365), acrossTenants: true)
            guard let pause else { return }
            setCustomStatus("The tool \(tool) is paused." + (pause.reason.map { " \($0)" } ?? ""))
            let interval = min(max(now.duration(since: start) / 20, .seconds(1)), .seconds(300))
            try await sleep(for: interval, step: "\(step), wait \(check)")
        }
    }
}
