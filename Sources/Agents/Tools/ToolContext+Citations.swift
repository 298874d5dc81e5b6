import OrchestraCore
public import OrchestraKernel
public import OrchestraModels
import Synchronization

extension ToolContext {
    /// The worker's prompts and models. Its requests are charged to the budgets of the agent and its team.
    public var kernel: Kernel { task.kernel }

    /// Offers a passage that the model may cite. Put the citation's `marker` next to the passage in the tool's result.
    ///
    /// An answer that contains the marker carries the citation.
    ///
    /// - Parameter citation: The passage's source. A tool call can add up to 100 citations, and the rest are
    ///   ignored.
    public func addCitation(_ citation: Citation) { citations.append(citation) }
}

/// The citations that one tool call has offered.
final class OfferedCitations: Sendable {
    private static let maximumCount = 100

    private let citations = Mutex<[Citation]>([])

    func append(_ citation: Citation) {
        citations.withLock { if $0.count < OfferedCitations.maximumCount { $0.append(citation) } }
    }

    /// Removes and returns the citations.
    func take() -> [Citation] { citations.withLock { exchange(&$0, with: []) } }
}
