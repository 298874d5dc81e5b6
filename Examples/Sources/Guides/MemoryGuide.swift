// The code of docs/guides/memory.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

let companion = Agent("companion", instructions: "You are a personal assistant.", memory: .user)

func manageMemories(_ context: ToolContext) async throws {
    let memories = try context.cluster.memories(of: .user)
    let memory = try await memories.add("Prefers replies in French.", isInProfile: true)
    try await memories.edit(memory.id, text: "Prefers replies in German.")
    for memory in try await memories.list() { print(memory.id, memory.text) }
    try await memories.delete(memory.id)
}
