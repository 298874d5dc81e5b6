public import OrchestraCore
public import OrchestraGrains
import OrchestraWorkflows

/// A fact that an agent or a user has stored for later conversations.
public struct Memory: Codable, Sendable, Hashable {
    /// The maximum size of ``text``, in bytes.
    package static let maximumTextSize = 2_000

    /// The user message that led an agent to store a memory.
    public struct Source: Codable, Sendable, Hashable {
        /// The id of the conversation, which may have been deleted since.
        public var conversationID: String
        /// The id of the message. For a conversation that answers a single input, it is the conversation's id.
        public var messageID: String
        /// The name of the agent that stored the memory.
        public var agent: String
    }

    /// The memory's id, which is unique within its scope.
    public var id: String
    /// The fact, with 1 to 2,000 bytes.
    public var text: String
    /// Whether the memory belongs to the profile, which is added to the agent's instructions for every model request.
    public var isInProfile: Bool
    /// The message that the memory came from, or `nil` if it was added through the API.
    public var source: Source?
    /// The time at which the memory was stored.
    public var createdAt: Timestamp
    /// The time of the latest change.
    public var updatedAt: Timestamp
}

/// The owner of a set of memories. Every scope is within one tenant.
public enum MemoryScope: Sendable, Hashable {
    /// The calling user. All agents with `memory: .user` share that user's memories.
    case user
    /// The agent with the given name. All of the tenant's users share its memories.
    case agent(String)
    /// The tenant. All its users and all agents with `memory: .tenant` share these memories.
    case tenant

    /// The start of the keys of all users' own memories.
    static let userPrefix = "memory/user/"

    /// Returns the key of the scope's grain, without the tenant's prefix.
    package func key(for caller: Caller) -> String {
        switch self {
        // A service identity must not share the memories of anonymous callers, or of a user with the same name.
        case .user:
            MemoryScope.userPrefix + shortDigest(of: caller.ownerID ?? caller.user.map { "service:\($0)" } ?? "")
        case .agent(let name): "memory/agent/\(name)"
        case .tenant: "memory/tenant"
        }
    }
}

/// The addresses of memories, for the code that deletes them.
package enum MemoryAddress {
    package static let grainType = MemoryBank.type
}

extension OrchestraClient {
    /// Returns the memories of a scope, in the client's tenant.
    ///
    /// - Parameter scope: The owner. `.user` is the identity with which the client acts.
    /// - Returns: The memories. For a user without `workflows:manage`, the methods of shared memories throw
    ///   `forbidden`.
    /// - Throws: `OrchestraError` with `invalidArgument` if the agent's name is too long.
    public func memories(of scope: MemoryScope) throws(OrchestraError) -> MemoryCollection {
        MemoryCollection(bank: try grain(MemoryBank.self, key: scope.key(for: caller)))
    }
}

/// Lists and changes the memories of one scope.
///
/// ```swift
/// let memories = try context.cluster.memories(of: .user)
/// try await memories.add("Prefers replies in French.", isInProfile: true)
/// ```
public struct MemoryCollection: Sendable {
    let bank: GrainReference<MemoryBank>

    /// Returns memories, newest first.
    ///
    /// - Parameters:
    ///   - limit: The maximum number of memories, from 1 to 200. The default is 100.
    ///   - last: The last memory of the previous page. The default is the first page.
    /// - Throws: `OrchestraError` if the cluster is unavailable.
    public func list(limit: Int = 100, after last: Memory? = nil) async throws(OrchestraError) -> [Memory] {
        try await list(limit: limit, before: last.map { ($0.createdAt, $0.id) })
    }

    package func list(limit: Int, before last: (Timestamp, String)?) async throws(OrchestraError) -> [Memory] {
        try await bank.query(MemoryBank.List(limit: limit, createdAt: last?.0, id: last?.1)).value
    }

    /// Stores a memory. If the scope already has one with the same text, that memory is returned instead.
    ///
    /// The comparison ignores case and white space. If `isInProfile` is `true`, an existing memory joins the profile.
    ///
    /// - Parameters:
    ///   - text: The fact, with 1 to 2,000 bytes.
    ///   - isInProfile: Whether agents always have it in their instructions. The default is `false`.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid text, or with `quotaExceeded` if the scope has
    ///   5,000 memories or would exceed 8 MiB.
    @discardableResult
    public func add(_ text: String, isInProfile: Bool = false) async throws(OrchestraError) -> Memory {
        try await bank.send(MemoryBank.Remember(text: text, isInProfile: isInProfile))
    }

    /// Changes a memory, and keeps its id and its source.
    ///
    /// - Parameters:
    ///   - id: The memory's id.
    ///   - text: The new text. The default leaves it unchanged.
    ///   - isInProfile: Whether it belongs to the profile. The default leaves that unchanged.
    /// - Throws: `OrchestraError` with `notFound`, with `invalidArgument` for an invalid text, or with `conflict` if
    ///   another memory has that text.
    @discardableResult
    public func edit(_ id: String, text: String? = nil, isInProfile: Bool? = nil) async throws(OrchestraError) -> Memory
    {
        try await bank.send(MemoryBank.Edit(id: id, text: text, isInProfile: isInProfile))
    }

    /// Deletes a memory.
    ///
    /// - Throws: `OrchestraError` with `notFound` if the scope has no memory with this id.
    public func delete(_ id: String) async throws(OrchestraError) { _ = try await bank.send(MemoryBank.Forget(id: id)) }

    /// Deletes all memories of the scope.
    ///
    /// - Throws: `OrchestraError` if the cluster is unavailable.
    public func deleteAll() async throws(OrchestraError) { _ = try await bank.send(MemoryBank.Forget(id: nil)) }
}
