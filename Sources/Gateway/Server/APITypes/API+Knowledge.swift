import OrchestraCore
import OrchestraKnowledge
import OrchestraModels

extension API {
    struct Memory: APIValue {
        /// The message that the memory came from.
        struct Source: APIValue {
            var conversationId: String
            var messageId: String
            var agent: String
        }

        var id: String
        var text: String
        var isInProfile: Bool
        @Nullable var source: Source?
        var createdAt: Timestamp
        var updatedAt: Timestamp
    }

    struct MemoryList: APIValue {
        var memories: [Memory]
        @Nullable var next: String?
    }

    struct AddMemoryRequest: APIRequest {
        var text: String
        var isInProfile: Bool?

        static var constraints: [FieldConstraint] { [.memoryText(CodingKeys.text)] }
    }

    /// The fields of a memory to change.
    struct EditMemoryRequest: APIRequest {
        var text: String?
        var isInProfile: Bool?

        static var constraints: [FieldConstraint] { [.memoryText(CodingKeys.text)] }
    }

    struct KnowledgeCollectionList: APIValue {
        var collections: [KnowledgeCollection]
    }

    struct KnowledgeCollection: APIValue {
        var name: String
        /// The embedding model.
        @Nullable var model: String?
        var dimensions: Int
        var store: String
        var documents: Int
        var chunks: Int
        @Nullable var updatedAt: Timestamp?
    }

    struct AddDocumentsRequest: APIRequest {
        struct Document: APIRequest {
            var name: String
            var text: String
            var metadata: [String: String]?

            static let ignoresUnknownFields = true
            static var constraints: [FieldConstraint] {
                [FieldConstraint(CodingKeys.name, .notEmpty, .maximumSize(KnowledgeDocument.maximumNameSize))]
            }
        }

        var documents: [Document]
        /// A folder whose other documents are removed.
        var replaceFolder: String?
    }

    struct SearchRequest: APIRequest {
        var query: String
        /// The metadata that a passage must have.
        var filter: [String: String]?
        /// The maximum number of passages. The default is 5.
        var limit: Int?
        /// The default is a search by vectors.
        var mode: SearchMode?

        static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.limit, .range(1...50))] }
    }

    struct PassageList: APIValue {
        var passages: [Passage]
    }

    struct Passage: APIValue {
        var marker: String
        var source: String
        @Nullable var line: Int?
        @Nullable var title: String?
        var text: String
        var metadata: [String: String]
        var score: Double
    }
}

extension FieldConstraint {
    /// The rules for the text of a memory.
    fileprivate static func memoryText(_ field: some CodingKey) -> FieldConstraint {
        FieldConstraint(field, .notEmpty, .maximumSize(Memory.maximumTextSize), .pattern(#"\S"#))
    }
}

extension API.Memory {
    init(_ memory: Memory) {
        self.init(
            id: memory.id, text: memory.text, isInProfile: memory.isInProfile,
            source: memory.source.map {
                Source(conversationId: $0.conversationID, messageId: $0.messageID, agent: $0.agent)
            }, createdAt: memory.createdAt, updatedAt: memory.updatedAt)
    }
}

extension API.KnowledgeCollection {
    init(_ info: KnowledgeInfo) {
        self.init(
            name: info.name, model: info.model, dimensions: info.dimensions, store: info.store,
            documents: info.documentCount, chunks: info.chunkCount, updatedAt: info.updatedAt)
    }
}

extension API.Passage {
    init(_ passage: Passage) {
        let citation = passage.citation
        self.init(
            marker: citation.marker, source: citation.source, line: citation.line, title: citation.title,
            text: passage.text, metadata: passage.metadata, score: passage.score)
    }
}
