package import OrchestraModels
import Synchronization

/// Collects the function calls and the model name for a task's result.
package final class ReportRecorder: Sendable {
    private let entries = Mutex(AgentReport())

    package init() {}

    package var report: AgentReport { entries.withLock { $0 } }

    package func record(plugin: String, function: String, output: String) {
        entries.withLock {
            $0.functions.append(AgentReport.Entry(plugin: plugin, function: function, output: output))
        }
    }

    package func record(model: String) { entries.withLock { $0.model = model } }
    package func record(_ usage: TokenUsage?) { entries.withLock { $0.usage = $0.usage + usage } }
}

/// The function outputs and the model name that appear in a task's result.
package struct AgentReport: Sendable, Hashable {
    package struct Entry: Sendable, Hashable {
        package var plugin: String
        package var function: String
        package var output: String
    }

    package init() {}

    package var functions: [Entry] = []
    /// The model that responded most recently.
    package var model: String?
    /// The tokens of all model requests.
    package var usage: TokenUsage?
}
