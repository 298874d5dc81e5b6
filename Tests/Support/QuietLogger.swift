package import Logging

/// A logger that discards all messages.
package let quiet: Logger = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
