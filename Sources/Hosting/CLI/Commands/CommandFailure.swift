import Foundation
import OrchestraCore
import OrchestraNode

/// The exit statuses other than 0 (success) and the argument parser's 64 (usage error).
enum ExitStatus {
    static let failure: Int32 = 1
    static let badConfiguration: Int32 = 2
}

/// Exits the process with a status. The command has already printed the error.
struct CommandFailure: Error {
    var status: Int32 = ExitStatus.failure
}

extension OrchestraError {
    /// The message, the cause and the next step, formatted for the console. The error code is omitted.
    var consoleText: String {
        var text = message
        // A cause from another process has only a code, which adds nothing to the message.
        if let cause, (cause as? OrchestraError)?.message.isEmpty != true { text += "\n  Cause: \(cause.reason)" }
        if let nextStep { text += "\n  → \(nextStep)" }
        return text
    }
}
