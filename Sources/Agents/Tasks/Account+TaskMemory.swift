package import OrchestraGrains
import OrchestraKernel

extension BlobMemoryBudget.Account: TaskMemory {
    package func grow(to total: Int) async throws { try await reserve(total - size) }

    package func growIfAvailable(to total: Int) throws -> Bool { try reserveIfAvailable(total - size) }
}
