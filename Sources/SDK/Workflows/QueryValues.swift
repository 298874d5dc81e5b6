import OrchestraCore
import OrchestraGrains

/// The values that one execution of a workflow has set for callers to query, as JSON by name.
struct QueryValues {
    /// The maximum total size of the names and values, in bytes. They are part of the workflow's state.
    private static let maximumBytes = 64 << 10

    private(set) var values: [String: String] = [:]

    /// Returns the space that values need in the state, in bytes.
    static func size(of values: [String: String]) -> Int {
        values.reduce(0) { $0 + $1.key.utf8.count + $1.value.utf8.count + 8 }
    }

    mutating func set(_ json: String, for name: String) throws(OrchestraError) {
        var changed = values
        changed[name] = json
        let size = QueryValues.size(of: changed)
        guard size <= QueryValues.maximumBytes else {
            throw OrchestraError(
                .tooLarge,
                "With \"\(name.prefix(100))\", the workflow's query values would have \(size) bytes, and the limit is "
                    + "\(QueryValues.maximumBytes).",
                nextStep: "Set a summary, or keep large data in a grain.")
        }
        values = changed
    }
}

/// The query for a value that the workflow's function has set. The reply is JSON.
package struct GetQueryValue: GrainQuery {
    package typealias Reply = String?

    var name: String

    package init(name: String) { self.name = name }
}
