import OrchestraCore
import OrchestraGrains

/// Records whether anyone listens to the ``TokenStream`` of a conversation, so that workers publish only if needed.
///
/// It is separate from the stream, because a renewal there would wake every listener.
struct TokenSubscription: InMemoryGrain, BuiltInGrain, Codable {
    static let type: GrainType = "conversation-listeners"
    static let access = AccessPolicy<Self>([.command(Renew.self, requiring: .anyWorkflowAccess)])
    /// The time after which the subscription expires unless a listener renews it.
    static let timeout = Duration.seconds(60)

    private var expiresAt = Timestamp(millisecondsSinceEpoch: 0)

    struct Renew: GrainCommand { typealias Reply = NoReply }
    struct IsActive: GrainCommand { typealias Reply = Bool }

    static let handlers = Handlers<Self> {
        Command(Renew.self) { subscription, _, turn in
            subscription.expiresAt = turn.now.advanced(by: timeout)
            return NoReply()
        }
        Command(IsActive.self) { subscription, _, turn in
            guard subscription.expiresAt > turn.now else {
                // A conversation without listeners must not leave a grain in memory.
                turn.deleteState()
                return false
            }
            return true
        }
    }
}
