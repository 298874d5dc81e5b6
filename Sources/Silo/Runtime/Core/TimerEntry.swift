package import OrchestraCore

/// A partition's timer: a grain's reminder or a cleanup task that is scheduled for a specific time.
package struct TimerEntry: Sendable, Hashable, Comparable {
    package enum Subject: Sendable, Hashable {
        /// A grain's reminder fires.
        case timer(GrainID, name: String)
        /// A page of the ``ReplyLog`` expires.
        case replies(ChangelogKey)
        /// A changelog record is removed because the list that it belongs to was deleted.
        case deletion(ChangelogKey)
    }

    package var dueAt: Timestamp
    package var subject: Subject

    package static func < (left: TimerEntry, right: TimerEntry) -> Bool { left.dueAt < right.dueAt }
}
