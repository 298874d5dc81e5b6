import OrchestraAvro
package import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords

/// The recorded replies to a partition's commands, which make retries idempotent. This type performs no I/O.
///
/// Replies are stored in *pages*. Each commit writes the replies of all its grains to separate changelog records. A
/// busy grain therefore does not rewrite its old replies with every commit, and replies outlive a deleted grain. A page
/// expires as a whole, and a later page reuses its key. The changelog thus holds only as many pages as are live at one
/// time. It needs a tombstone only for a page that is not overwritten soon after it has expired.
///
/// The retention of a reply depends on its request id:
/// - An id that the *caller chose* is retained for ``GrainLimits/requestWindow``. After that, it counts as a new
///   request.
/// - A *generated* id belongs to a single call and contains that call's deadline (see ``GeneratedRequestID``). It is
///   retained until the deadline plus ``GrainLimits/clockSkewMargin``, which allows for clock skew. The log keeps the
///   latest deadline among the expired replies. An unknown call whose deadline is not later than that may already have
///   run, so it is rejected.
///
/// Incorrect clocks can therefore make a call fail, but cannot make it run twice. Replies are never evicted early.
/// Instead, a silo rejects a tenant's commands at its ``ReplyQuota``, and all commands at
/// ``GrainLimits/maximumMemoryBytes``.
package struct ReplyLog: Sendable {
    /// The earlier outcome of a request that is, or may be, a retry.
    package enum Memory: Sendable, Hashable {
        /// The request has already run and returned this reply.
        case answered(Bytes)
        /// The request may have run, but its reply has expired.
        case forgotten
    }

    private var pages: [UInt32: ReplyPage] = [:]
    private var numbers: [ChangelogKey: UInt32] = [:]
    private var lastNumber: UInt32 = 0
    /// The changelog slots whose pages have expired. `placeCounts` is the total number of slots.
    private var freePlaces: [ChangelogKey.RequestIDs: [Int64]] = [:]
    private var placeCounts: [ChangelogKey.RequestIDs: Int64] = [:]
    /// The page that contains each request, by the request's hash. `more` holds the other pages when hashes collide.
    private var places: [Int: UInt32] = [:]
    private var more: [Int: [UInt32]] = [:]
    /// The total size of the pages, in bytes.
    package private(set) var bytes = 0
    private(set) var usage = TenantUsage()
    /// The part of ``usage`` that belongs to the ids that callers chose.
    private var chosenUsage = TenantUsage()
    /// The latest deadline of a call whose reply has expired, according to the callers' clocks.
    package private(set) var forgottenCallsEnd = Timestamp(millisecondsSinceEpoch: 0)

    package init() {}

    /// Allocates changelog keys for new pages, reusing the keys of expired pages first.
    package struct Vacancies: Sendable {
        fileprivate var free: [ChangelogKey.RequestIDs: [Int64]] = [:]
        fileprivate var counts: [ChangelogKey.RequestIDs: Int64] = [:]

        /// Returns the key of a commit's page with the given index. The pages must be added to the log in this order.
        func key(_ index: Int, _ ids: ChangelogKey.RequestIDs) -> ChangelogKey {
            let places = free[ids, default: []]
            guard index >= places.count else { return .replies(place: places[places.count - 1 - index], ids) }
            return .replies(place: counts[ids, default: 0] + Int64(index - places.count), ids)
        }
    }

    package var vacancies: Vacancies { Vacancies(free: freePlaces, counts: placeCounts) }

    package var pageCount: Int { pages.count }

    func sizes(of tenant: Tenant) -> ReplySizes {
        ReplySizes(chosen: chosenUsage[tenant], generated: usage[tenant] - chosenUsage[tenant])
    }

    private mutating func count(_ page: ReplyPage, times factor: Int) {
        usage.add(page.usage, times: factor)
        if page.callsEnd == nil { chosenUsage.add(page.usage, times: factor) }
    }

    package mutating func add(_ page: ReplyPage) {
        remove(page.key)
        if case .replies(let place, let ids) = page.key {
            if freePlaces[ids]?.last == place { freePlaces[ids]?.removeLast() }
            placeCounts[ids] = max(placeCounts[ids, default: 0], place + 1)
        }
        lastNumber &+= 1
        let number = lastNumber
        for hash in page.hashes {
            if let other = places.updateValue(number, forKey: hash) { more[hash, default: []].append(other) }
        }
        bytes += page.footprint
        count(page, times: 1)
        pages[number] = page
        numbers[page.key] = number
    }

    package mutating func remove(_ key: ChangelogKey) {
        guard let number = numbers.removeValue(forKey: key), let page = pages.removeValue(forKey: number) else {
            return
        }
        bytes -= page.footprint
        count(page, times: -1)
        for hash in page.hashes {
            if places[hash] == number {
                places[hash] = more[hash]?.popLast()
            } else if let index = more[hash]?.firstIndex(of: number) {
                more[hash]?.remove(at: index)
            }
            if more[hash]?.isEmpty == true { more[hash] = nil }
        }
    }

    /// Removes an expired page and frees its slot.
    package mutating func forget(_ key: ChangelogKey) {
        guard let page = numbers[key].flatMap({ pages[$0] }) else { return }
        forgottenCallsEnd = max(forgottenCallsEnd, page.callsEnd ?? forgottenCallsEnd)
        remove(key)
        if case .replies(let place, let ids) = key { freePlaces[ids, default: []].append(place) }
    }

    /// Returns a page's expiry time, or `nil` if the log does not contain the page.
    package func end(of key: ChangelogKey) -> Timestamp? { numbers[key].flatMap { pages[$0]?.until } }

    /// The expiry time of each page.
    package var ends: [(key: ChangelogKey, until: Timestamp)] { pages.values.map { ($0.key, $0.until) } }

    /// A cache of the pages decoded for one batch. After a takeover, all requests of a page may be retried together.
    package typealias OpenPages = [UInt32: RecordedReplies]

    /// Returns the earlier outcome of a request, or `nil` if the request is new.
    ///
    /// - Parameters:
    ///   - requestID: The request id.
    ///   - method: The command's name. An id that the caller chose applies to only one command.
    ///   - grain: The grain that receives the command.
    ///   - now: The partition's current time.
    ///   - forgotten: The latest deadline of a call whose reply may have expired.
    ///   - open: The pages that have already been decoded for this batch.
    package func recall(
        _ requestID: String, _ method: String, of grain: GrainID, at now: Timestamp, forgotten: Timestamp,
        open: inout OpenPages
    ) -> Memory? {
        let hash = ReplyPage.hash(requestID, of: grain)
        if let place = places[hash] {
            for number in [place] + more[hash, default: []].reversed() {
                guard let page = pages[number], page.until > now || page.callsEnd != nil else { continue }
                let replies = open[number] ?? page.decoded
                open[number] = replies
                if let reply = replies.reply(to: requestID, method, of: grain) { return .answered(reply) }
            }
        }
        guard let end = GeneratedRequestID.end(of: requestID), end <= forgotten else { return nil }
        return .forgotten
    }
}

/// A group of replies that are stored and expire together.
package struct ReplyPage: Sendable {
    /// The key of the page's changelog record.
    package let key: ChangelogKey
    /// The expiry time, according to the silos' clocks.
    package let until: Timestamp
    /// The latest deadline of the calls according to the callers' clocks, or `nil` for ids that callers chose.
    package let callsEnd: Timestamp?
    fileprivate let hashes: [Int]
    fileprivate private(set) var usage = TenantUsage()
    /// The encoded record. It is decoded only when a request is retried, and is a third of the decoded size.
    private let encoded: Bytes

    package init(_ key: ChangelogKey, _ replies: RecordedReplies) {
        self.key = key
        until = replies.until
        callsEnd = replies.callsEnd
        var hashes: [Int] = []
        for grain in replies.grains {
            guard let id = try? GrainID(parsing: grain.grain) else { continue }
            for reply in grain.replies { hashes.append(ReplyPage.hash(reply.requestId, of: id)) }
            let tenant = Tenant(owning: id.key)
            guard tenant != .none else { continue }
            let sizes = grain.replies.lazy.map { $0.reply.count + $0.requestId.utf8.count + $0.method.utf8.count + 64 }
            usage.add(sizes.reduce(256 + grain.grain.utf8.count, +), for: tenant)
        }
        self.hashes = hashes
        var writer = AvroWriter()
        replies.write(to: &writer)
        encoded = writer.bytes
    }

    /// The approximate size of the page and its index entries in memory, in bytes.
    package var footprint: Int { 256 + encoded.count + 40 * hashes.count }

    fileprivate static func hash(_ requestID: String, of grain: GrainID) -> Int {
        var hasher = Hasher()
        hasher.combine(grain)
        hasher.combine(requestID)
        return hasher.finalize()
    }

    fileprivate var decoded: RecordedReplies {
        var reader = AvroReader(encoded)
        guard let replies = try? RecordedReplies(from: &reader) else {
            preconditionFailure(
                "A reply page that this process encoded (\(encoded.count) bytes) cannot be decoded.")
        }
        return replies
    }
}

extension RecordedReplies {
    fileprivate func reply(to requestID: String, _ method: String, of grain: GrainID) -> Bytes? {
        let name = grain.description
        // Compare bytes instead of Unicode equivalence, as grain ids do.
        return grains.last { $0.grain.hasSameBytes(as: name) }?
            .replies.last {
                // A generated id belongs to a single call, so it is recorded without a method.
                ($0.method.isEmpty || $0.method == method) && $0.requestId.hasSameBytes(as: requestID)
            }?.reply
    }
}

extension GrainCallRequest {
    /// A key that distinguishes this request from the grain's other requests.
    var memoryKey: String { "\(method)\0\(requestID)" }
}

/// A reply that a batch has produced, and its retention.
package struct CompletedReply: Sendable {
    package enum Lifetime: Sendable, Hashable {
        /// The reply is retained for ``GrainLimits/requestWindow``.
        case window
        /// The reply is retained until the call's deadline has certainly passed.
        case call(end: Timestamp, timeLeft: Duration)
    }

    package var requestID: String
    /// The command's name, or an empty string if the id was generated.
    package var method: String
    package var reply: Bytes
    package var lifetime: Lifetime

    package init(requestID: String, method: String = "", reply: Bytes, lifetime: Lifetime) {
        self.requestID = requestID
        self.method = method
        self.reply = reply
        self.lifetime = lifetime
    }

    /// Creates the reply to a request that completed at `now`.
    package init(_ request: GrainCallRequest, reply: Bytes, at now: Timestamp, limits: GrainLimits) {
        let timeLeft = min(request.timeLeft, limits.requestWindow)
        var lifetime = Lifetime.window
        // Ignore a deadline from a clock that is too far ahead. When that reply expired, other calls would appear too
        // old.
        if let end = GeneratedRequestID.end(of: request.requestID),
            end <= now.advanced(by: timeLeft + limits.clockSkewMargin)
        {
            lifetime = .call(end: end, timeLeft: timeLeft)
        }
        self.init(
            requestID: request.requestID, method: lifetime == .window ? request.method : "", reply: reply,
            lifetime: lifetime)
    }
}

extension RecordedReplies {
    /// Divides the replies of one commit into pages. Each page fits into a Kafka record unless a single reply does not.
    ///
    /// - Returns: The pages, each with its index among the pages for the same kind of request id.
    package static func pages(
        _ given: [(grain: GrainID, replies: [CompletedReply])], at now: Timestamp, limits: GrainLimits
    ) -> [(ids: ChangelogKey.RequestIDs, index: Int, replies: RecordedReplies)] {
        let limit = limits.maximumRecordSize / 2
        var chosen = PageWriter(until: now.advanced(by: limits.requestWindow), limit: limit)
        var generated = PageWriter(until: now, limit: limit)
        for (grain, replies) in given {
            let name = grain.description
            for reply in replies {
                switch reply.lifetime {
                case .window: chosen.add(reply, of: name)
                case .call(let end, let timeLeft):
                    generated.add(reply, of: name)
                    generated.keepLastPage(until: now.advanced(by: timeLeft + limits.clockSkewMargin), callEnd: end)
                }
            }
        }
        return chosen.pages.enumerated().map { (.chosen, $0, $1) }
            + generated.pages.enumerated().map { (.generated, $0, $1) }
    }
}

/// Fills pages of replies up to a size.
private struct PageWriter {
    private(set) var pages: [RecordedReplies] = []
    private let until: Timestamp
    private let limit: Int
    private var size = 0

    init(until: Timestamp, limit: Int) {
        self.until = until
        self.limit = limit
    }

    mutating func add(_ reply: CompletedReply, of grain: String) {
        let bytes = reply.reply.count + reply.requestID.utf8.count + reply.method.utf8.count + grain.utf8.count + 32
        if pages.isEmpty || size + bytes > limit {
            pages.append(RecordedReplies(until: until, grains: []))
            size = 0
        }
        size += bytes
        let page = pages.count - 1
        if pages[page].grains.last?.grain.hasSameBytes(as: grain) != true {
            pages[page].grains.append(GrainReplies(grain: grain, replies: []))
        }
        let record = RecordedReply(requestId: reply.requestID, reply: reply.reply, method: reply.method)
        pages[page].grains[pages[page].grains.count - 1].replies.append(record)
    }

    mutating func keepLastPage(until: Timestamp, callEnd: Timestamp) {
        let page = pages.count - 1
        pages[page].until = max(pages[page].until, until)
        pages[page].callsEnd = max(pages[page].callsEnd ?? callEnd, callEnd)
    }
}
