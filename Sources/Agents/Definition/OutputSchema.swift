import OrchestraCore
import OrchestraWorkflows

/// The structure that an agent's answers must have.
///
/// ```swift
/// let triage = Agent("triage", instructions: "Classify the email.", output: .json(Ticket.self))
/// ```
public struct OutputSchema: Sendable {
    let name: String
    let schema: JSONValue
    let check: @Sendable (String) throws(OrchestraError) -> Void

    /// Requires a JSON document that decodes as the given type.
    ///
    /// The model receives the type's JSON schema. If a response does not decode, the model receives the error and tries
    /// again.
    public static func json<Answer: Codable & Sendable>(_: Answer.Type) -> OutputSchema {
        OutputSchema(name: "\(Answer.self)", schema: JSONSchema.schema(of: Answer.self)) {
            text throws(OrchestraError) in
            _ = try OutputSchema.decode(Answer.self, fromResponse: text)
        }
    }

    /// Decodes the JSON document in a model's response.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the document has another structure or too many values.
    static func decode<Answer: Decodable>(_: Answer.Type, fromResponse text: String) throws(OrchestraError) -> Answer {
        let json = Bytes(document(in: text).utf8)
        guard json.withUnsafeBytes(JSONMeasurement.init(of:)).isCheapToParse else {
            throw OrchestraError(
                .invalidArgument, "The answer has more than \(JSONMeasurement.maximumCheapValueCount) JSON values.")
        }
        return try MessageCoding.decode(Answer.self, from: json)
    }

    /// Extracts the JSON document from a response, because models often add prose or a code fence around it.
    private static func document(in text: String) -> Substring {
        guard let start = text.firstIndex(where: { "{[".contains($0) }),
            let end = text.lastIndex(where: { "}]".contains($0) }),
            start < end
        else { return text[...] }
        return text[start...end]
    }

    var instruction: String { "Respond only with one JSON document that matches this schema: \(schema.jsonText)" }

    /// The schema in the format of OpenAI's `response_format` parameter.
    var responseFormat: JSONValue {
        let letters = name.filter { $0.isASCII && ($0.isLetter || $0.isNumber) }
        return [
            "type": "json_schema",
            "json_schema": ["name": .string(letters.isEmpty ? "answer" : letters), "schema": schema],
        ]
    }
}
