import OrchestraCore

/// Identifies one step of a workflow.
///
/// Its text, such as `order-7/3`, is the id of an approval request and the address of a child's parent. The workflow
/// that the step starts has the id `order-7.3`. Only this type joins and splits these texts. It works on bytes, because
/// Swift can merge a separator with the last character of an id.
package struct StepID: Sendable, Hashable, CustomStringConvertible {
    /// The id of the workflow, with its tenant's prefix.
    package let workflow: String
    /// The step's position in the workflow, from 0.
    package let number: Int

    package init(workflow: String, number: some BinaryInteger) {
        self.workflow = workflow
        self.number = Int(number)
    }

    /// Parses a text such as `order-7/3`, or returns `nil` if it has another form.
    package init?(_ text: String) { self.init(text, separator: "/") }

    /// Returns the step that gives its child workflow the given id, or `nil` if no step does.
    package init?(child id: String) { self.init(id, separator: ".") }

    private init?(_ text: String, separator: Unicode.Scalar) {
        guard let (workflow, digits) = text.split(atLast: separator), !workflow.isEmpty,
            let number = Int32(digits), number >= 0, digits == "\(number)"
        else { return nil }
        self.init(workflow: workflow, number: number)
    }

    package var description: String { "\(workflow)/\(number)" }

    /// The id of the workflow that the step starts, unless the step chooses one.
    package var childID: String { "\(workflow).\(number)" }

    package static func == (left: StepID, right: StepID) -> Bool {
        left.number == right.number && left.workflow.hasSameBytes(as: right.workflow)
    }

    package func hash(into hasher: inout Hasher) {
        hasher.combine(workflow)
        hasher.combine(number)
    }
}

extension StepID: Codable {
    package init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        guard let id = StepID(try container.decode(String.self)) else {
            throw DecodingError.dataCorruptedError(in: container, debugDescription: "Use the form WORKFLOW/NUMBER.")
        }
        self = id
    }

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(description)
    }
}
