import Foundation
import OrchestraCore
import OrchestraGrains
import OrchestraStateStore
import Testing

@testable import OrchestraSilo

@Suite final class StateStoreTests {
    private let directory = FileManager.default.temporaryDirectory.appending(path: "store-\(UUID().uuidString)").path
    private let journal = ListName(name: "journal", life: 1)
    private var file: URL { URL(filePath: directory + "/state.sqlite") }

    deinit { StateStore.delete(directory: directory) }

    private func open(identity: String = "first") throws(StoreError) -> StateStore {
        try StateStore(directory: directory, identity: identity, isDurable: false)
    }

    private func time(_ milliseconds: Int64) -> Timestamp { Timestamp(millisecondsSinceEpoch: milliseconds) }
    private func id(_ key: String) throws -> GrainID { try GrainID(type: "workflow", key: key) }

    private func put(_ text: String, due: Int64? = nil, page: String? = nil, listing: Listing? = nil) -> GrainWrite {
        var write = GrainWrite()
        write.record = .put(
            GrainWrite.Record(
                value: Bytes(text.utf8), size: text.utf8.count, due: due.map(time), lists: [journal], listing: listing))
        if let page { write.pages[PageKey(list: journal, first: 0)] = (Bytes(page.utf8), page.utf8.count) }
        return write
    }

    private func write(_ grains: [String: GrainWrite], to store: StateStore, offset: Int64 = 1) throws {
        let writes = try Dictionary(uniqueKeysWithValues: grains.map { (try id($0.key), $0.value) })
        _ = try store.write(writes, own: [], at: Checkpoint(offset: offset, completeAt: time(0)))
    }

    private func due(in store: StateStore, by milliseconds: Int64) throws -> [String] {
        try store.grains(dueBy: time(milliseconds), from: TimerCursor(due: time(.min)), limit: 100).due.map(\.grain.key)
    }

    @Test func keepsGrainsAndTheCheckpointAcrossRestarts() throws {
        try write(["a": put("state", page: "elements")], to: open(), offset: 7)
        let store = try open()
        #expect(store.checkpoint?.offset == 7)
        #expect(try store.read(id("a")).record == Bytes("state".utf8))
        #expect(try store.read(id("a")).pages.map(\.value) == [Bytes("elements".utf8)])
        #expect(try store.read(id("b")).record == nil)
    }

    @Test func repeatedWritesDoNotChangeTheTotals() throws {
        let store = try open()
        for _ in 1...3 { try write(["a": put("12345", page: "123"), "b": put("12")], to: store) }
        #expect(try store.totals().grains == 2)
        #expect(try store.totals().bytes == 10)
    }

    @Test func deletedGrainIsDueUntilItsPagesAreDeleted() throws {
        let store = try open()
        try write(["a": put("state", page: "elements")], to: store)
        var deletion = GrainWrite()
        var cleanup = GrainWrite()
        deletion.record = .delete
        cleanup.pages.updateValue(nil, forKey: PageKey(list: journal, first: 0))
        try write(["a": deletion], to: store)
        #expect(try due(in: store, by: 0) == ["a"])
        try write(["a": cleanup], to: store)
        #expect(try due(in: store, by: 0).isEmpty)
        #expect(try store.totals().bytes == 0)
    }

    @Test func cursorVisitsEachGrainWithTheSameReminderTimeOnce() throws {
        let store = try open()
        try write(
            Dictionary(uniqueKeysWithValues: (0..<25).map { ("g\($0)", put("", due: $0 < 20 ? 5 : 9)) }), to: store)
        var found: [GrainID] = []
        var cursor: TimerCursor? = TimerCursor(due: time(.min))
        while let position = cursor, position.due <= time(5) {
            let page = try store.grains(dueBy: time(5), from: position, limit: 3)
            found = found + page.due.map(\.grain)
            cursor = page.next
        }
        #expect(found.count == 20 && Set(found).count == 20)
        #expect(cursor?.due == time(9))
    }

    @Test func searchFollowsChangedAttributes() throws {
        let store = try open()
        func tagged(_ attributes: [String: String], at milliseconds: Int64) -> GrainWrite {
            let listing = Listing(
                name: "Order", status: "running", owner: nil, at: time(milliseconds),
                attributes: attributes)
            return put("", listing: listing)
        }
        func keys(_ attributes: [String: String]) throws -> [String] {
            var filter: ListingFilter = ListingFilter(type: "workflow")
            var keys: [String] = []
            filter.attributes = attributes
            try store.search(filter) { grain, _ in
                keys.append(grain.key)
                return true
            }
            return keys
        }
        try write(["a": tagged(["x": "1", "y": "1"], at: 1), "b": tagged(["x": "1", "y": "2"], at: 2)], to: store)
        #expect(try keys(["x": "1"]) == ["b", "a"])
        #expect(try keys(["x": "1", "y": "1"]) == ["a"])
        try write(["a": tagged([:], at: 1)], to: store)
        #expect(try keys(["x": "1"]) == ["b"])
        #expect(try keys([:]) == ["b", "a"])
    }

    /// Each filter has a different rarest condition, so each search scans a different index.
    @Test(arguments: ["", "ann", "ann\0", "ann\0a"])
    func searchDistinguishesEmptyTextAndNULCharacters(text: String) throws {
        let store = try open()
        for other in ["", "ann", "ann\0", "ann\0a"] {
            let listing = Listing(
                name: "Order", status: "running", owner: other, at: time(1),
                attributes: ["buyer": other])
            try write(["length-\(other.count)": put("", listing: listing)], to: store)
        }
        var byOwner = ListingFilter(type: "workflow")
        var byAttribute = byOwner
        byOwner.owner = text
        byAttribute.attributes = ["buyer": text]
        for filter in [byOwner, byAttribute] {
            var keys: [String] = []
            try store.search(filter) { grain, _ in
                keys.append(grain.key)
                return true
            }
            #expect(keys == ["length-\(text.count)"])
        }
    }

    @Test func emptyValuesDifferFromMissingValues() throws {
        let store = try open()
        try write(["a": put("", page: "")], to: store)
        let grain = try store.read(id("a"))
        #expect(grain.record?.isEmpty == true)
        #expect(grain.pages.map(\.value.count) == [0])
    }

    @Test func searchAppliesAllConditionsWhicheverIsRarest() throws {
        let store = try open()
        let grains = (0..<30).map { number in
            let listing = Listing(
                name: number == 4 ? "Audit" : "Order", status: number < 3 ? "failed" : "completed",
                owner: number == 6 ? "ada" : "bob", at: time(Int64(number)),
                attributes: ["region": "r\(number % 2)", "customer": "c\(number % 15)"])
            return ("\(number)", put("", listing: listing))
        }
        try write(Dictionary(uniqueKeysWithValues: grains), to: store)
        func keys(_ narrow: (inout ListingFilter) -> Void) throws -> [String] {
            var filter: ListingFilter = ListingFilter(type: "workflow")
            var keys: [String] = []
            filter.attributes = ["region": "r0"]
            narrow(&filter)
            try store.search(filter) { grain, _ in
                keys.append(grain.key)
                return true
            }
            return keys
        }
        #expect(try keys { $0.status = "failed" } == ["2", "0"])
        #expect(try keys { $0.name = "Audit" } == ["4"])
        #expect(try keys { $0.owner = "ada" } == ["6"])
        #expect(try keys { $0.attributes["customer"] = "c1" } == ["16"])
    }

    @Test(arguments: [true, false])
    func aSearchWithFewMatchesLeavesTheStoreBetweenPages(isOldestFirst: Bool) throws {
        let store = try open()
        // Each condition alone matches half of the grains, and seven grains share each time.
        let grains = (0..<10_000).map { number in
            let listing = Listing(
                name: number % 2 == 0 ? "Order" : "Audit", status: "completed",
                owner: number % 2 == 1 || number % 14 == 0 ? "ada" : "bob", at: time(Int64(number / 7)), attributes: [:]
            )
            return ("~busy~\(number)", put("", listing: listing))
        }
        try write(Dictionary(uniqueKeysWithValues: grains), to: store)
        var search = GrainSearch("workflow", query: nil, limit: 1_000)
        search.name = "Order"
        search.owners = ["ada"]
        search.isOldestFirst = isOldestFirst
        var pages: [[String]] = []
        var rest: GrainSearch? = search
        while let page = try rest?.page(in: store, except: []) {
            pages.append(page.places.map(\.key))
            rest = page.rest
        }
        let expected = stride(from: 0, to: 10_000, by: 14).map { "~busy~\($0)" }
        #expect(Array(pages.joined()) == (isOldestFirst ? expected : expected.reversed()))
        #expect(pages.count == 3)

        // Another tenant's search does not pass over these grains.
        search.tenant = Tenant("acme")
        #expect(try search.page(in: store, except: []).rest == nil)
    }

    @Test func rejectsTheStoreOfAnotherChangelog() throws {
        try write(["a": put("state")], to: open())
        #expect(#expect(throws: StoreError.self) { try open(identity: "second") }?.kind == .corrupt)
    }

    @Test func rejectsASecondUserWithoutReportingDamage() throws {
        let store = try open()
        try write(["a": put("state")], to: store)
        #expect(#expect(throws: StoreError.self) { try open() }?.kind == .unavailable)
        #expect(try store.totals().grains == 1)
    }

    @Test func detectsAChangedValue() throws {
        try write(["a": put("the original text")], to: open())
        var contents = try Data(contentsOf: file)
        contents[try #require(contents.firstRange(of: Data("original".utf8))).lowerBound] ^= 1
        try contents.write(to: file)
        #expect(#expect(throws: StoreError.self) { try open().read(id("a")) }?.kind == .corrupt)
    }

    // MARK: Purging deleted data

    private func files(containing text: String) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: directory).filter { name in
            try Data(contentsOf: URL(filePath: "\(directory)/\(name)")).firstRange(of: Data(text.utf8)) != nil
        }
    }

    /// Vacuums a store if a minute has passed since the last time, and returns whether it did.
    private func vacuum(_ store: StateStore, at milliseconds: Int64) async throws -> Bool {
        guard let copy = try store.beginVacuum(every: .seconds(60), at: time(milliseconds)) else { return false }
        defer { copy.close() }
        try await copy.write()
        try store.finishVacuum(with: copy, at: time(milliseconds))
        return true
    }

    /// Rows move between pages while their neighbors are deleted, and leave copies behind.
    @Test func aVacuumRemovesTheFragmentsOfDeletedRows() async throws {
        var random = SeededGenerator(seed: 1)
        let store = try open()
        #expect(try await !vacuum(store, at: 0))
        let secrets = (0..<3_000).filter { $0 % 8 != 0 }
        for number in 0..<3_000 {
            let word = number % 8 == 0 ? "public " : "secret "
            try write(
                ["\(number)": put(String(repeating: word, count: .random(in: 3...100, using: &random)))], to: store)
        }
        var deletion = GrainWrite()
        deletion.record = .delete
        for number in secrets.shuffled(using: &random) { try write(["\(number)": deletion], to: store, offset: 7) }
        #expect(try await vacuum(store, at: 60_000))
        try store.truncateLog()
        #expect(try files(containing: "secret").isEmpty)
        #expect(try files(containing: "public") == ["state.sqlite"])
        try write(["new": put("state")], to: store, offset: 8)
        #expect(try store.totals().grains == 376)
        #expect(#expect(throws: StoreError.self) { try open() }?.kind == .unavailable)
    }

    @Test func aRestartNeitherPostponesNorRepeatsAVacuum() async throws {
        try write(["a": put("state")], to: open(), offset: 7)
        var results: [Bool] = []
        for milliseconds: Int64 in [0, 59_000, 60_000, 61_000, 120_000, 0] {
            results.append(try await vacuum(open(), at: milliseconds))
        }
        #expect(results == [false, false, true, false, true, true])
        #expect(try open().checkpoint?.offset == 7)
    }

    @Test func aVacuumAllowsReadsAndLosesNoWrite() async throws {
        let store = try open()
        try write(["a": put("old")], to: store)
        #expect(try await !vacuum(store, at: 0))
        let copy = try #require(try store.beginVacuum(every: .seconds(60), at: time(60_000)))
        try await copy.write()
        #expect(try store.read(id("a")).record == Bytes("old".utf8))
        try write(["a": put("new")], to: store)
        #expect(
            #expect(throws: StoreError.self) { try store.finishVacuum(with: copy, at: time(0)) }?.kind == .unavailable)
        #expect(try store.read(id("a")).record == Bytes("new".utf8))
    }

    @Test func theCopyOfAnInterruptedVacuumIsDeleted() throws {
        try write(["a": put("state")], to: open())
        try Data("secret".utf8).write(to: URL(filePath: directory + "/state.sqlite.copy"))
        #expect(try open().totals().grains == 1)
        #expect(try files(containing: "secret").isEmpty)
    }

    @Test func replacedValueLeavesAllFiles() throws {
        let store = try open()
        try write(["a": put(String(repeating: "secret ", count: 5_000))], to: store)
        try write(["a": put("other")], to: store)
        try store.truncateLog()
        #expect(try files(containing: "secret").isEmpty)
    }
}
