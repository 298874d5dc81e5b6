import OrchestraCore
import OrchestraKafka

extension ConsumedRecord {
    /// The tenant of the grain that the record is for.
    var tenant: Tenant {
        guard let key, key.first == UInt8(ascii: "~") else { return .none }
        return Tenant(owning: String(decoding: key, as: UTF8.self))
    }
}

extension PendingCall {
    /// The tenant of the grain that the call is for.
    var tenant: Tenant { Tenant(owning: request.grain.key) }
}

extension TimerEntry {
    /// The grain whose reminder this is, or `nil` for a cleanup task of the partition.
    var remindedGrain: GrainID? {
        if case .timer(let grain, _) = subject { grain } else { nil }
    }

    /// The tenant of the reminder. A cleanup task has none.
    var tenant: Tenant { remindedGrain.map { Tenant(owning: $0.key) } ?? .none }
}
