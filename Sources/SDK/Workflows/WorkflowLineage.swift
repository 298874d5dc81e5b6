import OrchestraGrains

/// The query that tells a child workflow from another workflow that has a child's id.
///
/// The id of a child is its parent's id, a dot and a step number. Application code can choose such an id too, and the
/// parent's step then fails. Code that derives an id from a step must therefore send this query before it treats that
/// workflow as the child.
package struct GetLineage: GrainQuery {
    package enum Reply: String, Codable, Sendable {
        /// No workflow has the id. A child may be about to start.
        case vacant
        /// The step that the id names has started the workflow.
        case child
        /// The workflow belongs to no parent.
        case independent
    }

    package init() {}
}
