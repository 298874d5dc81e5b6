import OrchestraCore
import OrchestraGrains

extension Turn {
    /// Returns the ids of those API keys of the callers that were revoked or have expired.
    ///
    /// - Throws: ``OrchestraError`` if the silo that has the keys is unavailable.
    mutating func revokedKeys(of callers: [Caller]) async throws(OrchestraError) -> Set<String> {
        var revoked: Set<String> = []
        for id in Set(callers.compactMap(\.keyID)).sorted() {
            let isActive = try await query(
                IsKeyActive(id: id, at: now), of: IsKeyActive.grainType, key: IsKeyActive.grainKey, acrossTenants: true)
            if !isActive { revoked.insert(id) }
        }
        return revoked
    }
}
