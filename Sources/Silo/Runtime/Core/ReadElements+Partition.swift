import OrchestraCore
import OrchestraGrains
import OrchestraRecords

extension ReadElements {
    /// Creates the list read for a query, or returns `nil` if the query reads no list.
    ///
    /// - Throws: ``OrchestraError`` with `unimplemented` if the grain has no such list.
    init?(_ request: GrainCallRequest, _ kind: any DurableKind) throws(OrchestraError) {
        if let list = kind.list(of: request.method) {
            self.init(list: list, first: 0, limit: .max)
            maximumBytes = .max
            return
        }
        guard request.method == ReadElements.name else { return nil }
        self = try MessageCoding.decode(ReadElements.self, from: request.payload)
        guard kind.environment.lists.contains(list), first >= 0 else {
            throw OrchestraError(
                .unimplemented, "Grain type \(kind.type) has no list \"\(list)\" with an element at index \(first).",
                nextStep: "Use one of these lists: \(kind.environment.lists.sorted().joined(separator: ", ")).")
        }
    }

    func read(from store: ListStore, grain: GrainID, record: GrainStateRecord) -> [Bytes] {
        guard let id = TurnLists(lists: record.lists).id(of: list, grain) else { return [] }
        return store.read(id, from: first, limit: limit, maximumBytes: maximumBytes)
    }

    /// Returns a reply that contains an encoded ``ListPage``. The elements are already JSON.
    func answer(_ record: GrainStateRecord?, _ elements: [Bytes]) -> Result<GrainCallReply?, OrchestraError> {
        let count = TurnLists(lists: record?.lists ?? []).count(of: list)
        var text = Bytes(#"{"count":\#(count),"first":\#(first),"elements":["#.utf8)
        // `joined(separator:)` would copy one byte at a time.
        for (index, element) in elements.enumerated() {
            if index > 0 { text.append(UInt8(ascii: ",")) }
            text += element
        }
        text += Bytes("]}".utf8)
        return .success(GrainCallReply(version: UInt64(clamping: record?.version ?? 0), payload: text))
    }
}
