import OrchestraCore
import OrchestraGrains
import OrchestraPlacement

/// Searches for grains across all silos.
extension Silo {
    /// The timeout for the other silos, which keeps an unavailable silo from blocking the search.
    private static let searchTimeout = Duration.seconds(2)

    nonisolated func search(
        _ asked: GrainSearch, request: GrainCallRequest, partitions: SiloPartitions
    ) async throws(OrchestraError) -> GrainCallReply {
        guard (1...1_000).contains(asked.limit) else {
            throw OrchestraError(
                .invalidArgument, "The list limit \(asked.limit) is out of range.",
                nextStep: "Use a limit from 1 to 1,000.")
        }
        guard let wanted = try catalog.narrow(asked, for: request.caller) else {
            var nothing = FoundGrains()
            nothing.isComplete = true
            return GrainCallReply(version: 0, payload: try MessageCoding.encode(nothing))
        }
        let timeout = min(request.timeLeft, .seconds(86_400))
        let deadline = ContinuousClock.now + timeout
        let found = try await withTimeout(timeout) { () throws(OrchestraError) -> FoundGrains? in
            guard wanted.isEverywhere else {
                return try await self.searchSilos(
                    wanted, for: request.caller, until: deadline, partitions: partitions, otherSilos: [])
            }
            return try await self.clusterSearchQueues.runUnlessCancelled(for: request.caller.homeTenant) {
                () throws(OrchestraError) in
                try await self.searchSilos(
                    wanted, for: request.caller, until: deadline, partitions: partitions,
                    otherSilos: partitions.otherSilos)
            }
        }
        guard case let found?? = found else {
            throw OrchestraError(
                .deadlineExceeded, "A list timed out, probably because its tenant has many lists in progress.",
                nextStep: "Request fewer lists at a time.")
        }
        return GrainCallReply(version: 0, payload: try MessageCoding.encode(found))
    }

    /// Searches this silo and the given other silos, and merges the results.
    private nonisolated func searchSilos(
        _ wanted: GrainSearch, for caller: Caller, until deadline: ContinuousClock.Instant,
        partitions: SiloPartitions, otherSilos: [String]
    ) async throws(OrchestraError) -> FoundGrains {
        var own = wanted
        own.isEverywhere = false
        // The margin leaves time to return a partial result if a silo does not respond.
        let timeout = min((deadline - .now) * 0.9, Silo.searchTimeout)
        var forwarded = try SiloMessage.search(own).request(timeLeft: timeout)
        forwarded.caller = caller
        let query = forwarded
        async let remoteAnswers = answers(to: query, from: otherSilos)
        let localAnswer = await searchQueues.runUnlessCancelled(for: caller.homeTenant) {
            // Run on the partitions' executor. Otherwise each queried grain would cost two thread switches.
            await withTaskExecutorPreference(executor.forTasks) {
                await searchPartitions(wanted, partitions, for: caller, timeout: timeout)
            }
        }
        var found = FoundGrains()
        if let localAnswer { found.merge(localAnswer, wanted) }
        for answer in await remoteAnswers { found.merge(answer, wanted) }
        found.isComplete = found.partitions.count == Int(configuration.partitionCount)
        return found
    }

    /// Returns the results of the silos that respond. The partitions of the others are missing from the merged result,
    /// which marks it as incomplete.
    private nonisolated func answers(to query: GrainCallRequest, from silos: [String]) async -> [FoundGrains] {
        await withTaskGroup(of: FoundGrains?.self) { group in
            for silo in silos {
                group.addTask {
                    // A silo that fails is left out.
                    guard let reply = try? await self.network?.send(query, to: silo) else { return nil }
                    return try? MessageCoding.decode(FoundGrains.self, from: reply.payload)
                }
            }
            return await group.compactMap(\.self).reduce(into: []) { $0.append($1) }
        }
    }

    /// Searches the partitions that this silo serves.
    private nonisolated func searchPartitions(
        _ wanted: GrainSearch, _ partitions: SiloPartitions, for caller: Caller, timeout timeLeft: Duration
    ) async -> FoundGrains {
        var places: [GrainSearch.Place] = []
        var found: FoundGrains = FoundGrains()
        for runtime in await partitions.runtimes {
            guard let first = await runtime.places(wanted, besides: places) else { continue }
            found.partitions.insert(runtime.number)
            places = first
        }
        guard let query = wanted.query else {
            if await isFull { found.hasFullSilo = true }
            found.grains = places.map { FoundGrains.Element(place: $0) }
            return found
        }
        let end = configuration.clocks.monotonic() + timeLeft
        var bytes = 0
        for place in places where found.cutAfter == nil {
            // The caller has given up. Without partitions, the partial result cannot pass as a complete one.
            if Task.isCancelled { return FoundGrains() }
            guard let type = try? GrainType(wanted.type), let grain = try? GrainID(type: type, key: place.key) else {
                continue
            }
            var request = GrainCallRequest(
                requestID: "list", grain: grain, kind: .query, method: query, payload: Bytes("{}".utf8),
                timeLeft: max(end - configuration.clocks.monotonic(), .milliseconds(1)))
            request.caller = caller
            var reply: String?
            do throws(OrchestraError) {
                reply = String(decoding: try await handle(request).payload, as: UTF8.self)
            } catch {
                if ![.notFound, .quarantined].contains(error.code) {
                    found.partitions.remove(partitioner.partition(of: grain))
                }
            }
            found.grains.append(FoundGrains.Element(place: place, reply: reply))
            bytes += reply?.utf8.count ?? 0
            if bytes > FoundGrains.maximumBytes { found.cutAfter = place }
        }
        return found
    }
}

extension PartitionRuntime {
    /// Returns the first matches among this partition's grains and `earlier`, or `nil` if the partition is not being
    /// served.
    fileprivate func places(_ wanted: GrainSearch, besides earlier: [GrainSearch.Place]) async -> [GrainSearch.Place]? {
        guard partition.isServing else { return nil }
        guard partition.state.stored != nil else { return wanted.places(in: partition.state, besides: earlier) }
        return await storage.search(wanted).map { wanted.first(of: earlier + $0) }
    }
}
