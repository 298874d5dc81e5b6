import OrchestraCore
package import OrchestraGrains

/// Retains the blobs that a workflow mentions for as long as the workflow exists.
///
/// The grain searches everything that it journals for blob ids. An id therefore counts wherever it appears, such as in
/// an attachment inside an application's input type. The references commit in the same transaction as the journal.
enum BlobHolds {
    /// The maximum number of blobs per workflow. One turn must be able to release all of them.
    static let maximumCount = 10_000
    static let list = DurableList<String>("blobs")

    static let tooMany = OrchestraError(
        .tooLarge, "A workflow can refer to at most \(maximumCount) blobs.", nextStep: "Use several workflows.")
}

extension Turn {
    /// Appends an entry to the journal, and retains the blobs that it mentions.
    ///
    /// - Returns: The index of the entry.
    @discardableResult
    mutating func record(_ entry: JournalEntry) throws -> Int {
        let bytes = try MessageCoding.encode(entry)
        try holdBlobs(in: bytes)
        return try append(bytes, toList: DurableList.journal.name)
    }

    /// Retains the blobs that some text mentions, unless the workflow already holds them.
    mutating func holdBlobs(in text: Bytes) throws {
        let mentioned = BlobID.all(in: text)
        guard !mentioned.isEmpty else { return }
        let held = heldBlobs()
        let new = mentioned.filter { !held.contains($0) }
        guard held.count + new.count <= BlobHolds.maximumCount else { throw BlobHolds.tooMany }
        for id in new {
            try append(id, to: BlobHolds.list)
            try countReference(to: id, 1)
        }
    }

    mutating func releaseBlobs() throws {
        let held = heldBlobs()
        guard !held.isEmpty else { return }
        for id in held.sorted() { try countReference(to: id, -1) }
        removeAll(from: BlobHolds.list)
    }

    /// Adds or removes a reference to each blob whose id occurs in the text.
    package mutating func countReferences(toBlobsIn text: String, by change: Int) throws {
        for id in BlobID.all(in: Array(text.utf8)) { try countReference(to: id, change) }
    }

    private mutating func countReference(to id: String, _ change: Int) throws {
        try tell(
            BlobRecord.Count(change: change), to: BlobRecord.type, key: Tenant(owning: key).key(id), acrossTenants: true
        )
    }

    private func heldBlobs() -> Set<String> {
        var ids: Set<String> = []
        while case let page = readElements(ofList: BlobHolds.list.name, from: ids.count, limit: 1_000).elements,
            !page.isEmpty
        {
            // Each element is a JSON string that needs no escapes.
            ids.formUnion(page.map { String(decoding: $0.dropFirst().dropLast(), as: UTF8.self) })
        }
        return ids
    }
}
