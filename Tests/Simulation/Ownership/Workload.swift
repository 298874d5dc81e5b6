import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraMembership
import OrchestraPlacement
import OrchestraRecords
import OrchestraSilo

/// The simulated clients, which record their observations in the ``History`` and the ``BoardHistory``.
///
/// They send queries, records, commands that are rejected, and calls to in-memory grains. They also send commands that
/// they retry with the same request id until they succeed.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class Workload: @unchecked Sendable {
    private let world: VirtualWorld
    private let host: VirtualHost
    private let network: ModelNetwork
    private let kafka: ModelKafka
    private let settings: OwnershipSettings
    private let partitioner: Partitioner
    private let keys: [String]
    /// The keys of the grains that were created by a record.
    private var triggered: [String] = []
    let history: History
    let boards: BoardHistory
    private var isStopping = false
    private(set) var running = 0
    private var orders = 0

    init(settings: OwnershipSettings, network: ModelNetwork, kafka: ModelKafka, keyCount: Int) throws {
        self.settings = settings
        self.network = network
        self.kafka = kafka
        world = network.world
        host = VirtualHost("clients", in: world)
        partitioner = try Partitioner(partitionCount: settings.partitionCount)
        keys = (0..<keyCount).map { "k\($0)" }
        history = History(world)
        boards = BoardHistory(history)
    }

    func start(clients: Int) {
        for client in 0..<clients {
            running += 1
            _ = Task(executorPreference: host) {
                await self.run(client)
                self.running -= 1
            }
        }
        running += 1
        _ = Task(executorPreference: host) {
            await self.visitAll()
            self.running -= 1
        }
    }

    /// Stops starting new operations. Operations in progress run to completion.
    func stop() { isStopping = true }

    private func run(_ client: Int) async {
        var count = 0
        while !isStopping {
            try? await host.sleep(.microseconds(world.between(20_000, 400_000)))
            count += 1
            let key = keys[world.random.below(keys.count)]
            let id = "\(client)-\(count)"
            switch world.random.below(11) {
            case 0..<4: await add(key, id: id)
            case 4..<6: await read(key)
            case 6..<8: await sendRejected(key, id: id)
            case 8..<10: await order(key)
            default: await trigger()
            }
        }
    }

    /// Calls in-memory grains concurrently, so that some calls are always in flight to a silo that is unresponsive.
    private func visitAll() async {
        var count = 0
        while !isStopping {
            try? await host.sleep(.microseconds(world.between(20_000, 200_000)))
            count += 1
            let token = "v\(count)"
            let key = keys[world.random.below(keys.count)]
            let choice = world.random.below(3)
            running += 1
            _ = Task(executorPreference: host) {
                switch choice {
                case 0: await self.visit(key, message: Note(token: token), name: Note.name, kind: .command)
                case 1: await self.visit(key, message: Consult(token: token), name: Consult.name, kind: .command)
                default: await self.visit(key, message: ReadBoard(), name: ReadBoard.name, kind: .query)
                }
                self.running -= 1
            }
        }
    }

    /// Creates two grains with records at random times within `duration` microseconds, and queries each immediately.
    func triggerSome(timeout duration: Int64) {
        for _ in 0..<2 {
            running += 1
            _ = Task(executorPreference: host) {
                try? await self.host.sleep(.microseconds(self.world.between(0, duration)))
                await self.trigger()
                self.running -= 1
            }
        }
    }

    // MARK: Operations

    private func request<M: Encodable & Sendable>(
        _ message: M, name: String, kind: GrainCallRequest.Kind, key: String, id: String,
        of type: GrainType = Tally.type
    ) throws -> GrainCallRequest {
        GrainCallRequest(
            requestID: id, grain: try GrainID(type: type, key: key), kind: kind, method: name,
            payload: try MessageCoding.encode(message),
            // Some timeouts are long enough to receive the response of a silo that was paused.
            timeLeft: .milliseconds(world.between(2_000, 12_000)))
    }

    /// Sends a call to a random silo, because any silo accepts any call.
    private func send(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        let names = network.processes.keys.sorted()
        guard !names.isEmpty else { throw OrchestraError(.unavailable, "No silo is running.") }
        return try await network.link(from: host).send(request, to: names[world.random.below(names.count)])
    }

    private func add(_ key: String, id: String) async {
        let begun = history.begin(key, adds: true)
        while true {
            do {
                let reply = try await send(request(AddOne(), name: AddOne.name, kind: .command, key: key, id: id))
                return history.added(
                    key, total: try MessageCoding.decode(Int.self, from: reply.payload), beginning: begun)
            } catch {
                world.log("clients: \(id) of \(key) failed: \((error as? OrchestraError)?.code.rawValue ?? "\(error)")")
                try? await host.sleep(.microseconds(world.between(20_000, 300_000)))
            }
        }
    }

    /// Queries a grain's total, and returns whether a response arrived.
    @discardableResult
    func read(_ key: String, after position: GrainCallRequest.Position? = nil) async -> Bool {
        let begun = history.begin(key, waitsForOrders: position != nil)
        do {
            var request = try request(ReadTotal(), name: ReadTotal.name, kind: .query, key: key, id: "query")
            request.after = position
            let reply = try await send(request)
            if reply.version == 0 {
                history.notFound(key, begun)
            } else {
                history.read(key, total: try MessageCoding.decode(Int.self, from: reply.payload), beginning: begun)
            }
            return true
        } catch {
            return false
        }
    }

    private func sendRejected(_ key: String, id: String) async {
        let begun = history.begin(key)
        do {
            _ = try await send(request(Reject(), name: Reject.name, kind: .command, key: key, id: id))
        } catch {
            guard let error = error as? OrchestraError, error.code == .conflict, let total = Int(error.message) else {
                return
            }
            history.read(key, total: total, beginning: begun)
        }
    }

    /// Appends an order record and returns its offset.
    ///
    /// If `isStray` is `true`, the record goes to the wrong partition, as it would from a client with a different
    /// partitioner.
    private func place(_ key: String, isStray: Bool) -> Int64? {
        orders += 1
        let never = Timestamp(millisecondsSinceEpoch: 0)
        let order = AgentTask(
            taskId: "\(orders)", workflowId: key, agent: "", input: "", createdAt: never, deadline: never)
        guard let value = try? settings.codec.encode(order) else { return nil }
        let home = partitioner.partition(forKey: key)
        let partition = isStray ? (home + 1) % settings.partitionCount : home
        let record = ProducerRecord(topic: "orders", partition: partition, key: Bytes(key.utf8), value: value)
        let offset = kafka.append(record)
        history.ordered(key, isStray: isStray)
        return offset
    }

    private func order(_ key: String) async {
        let isStray = world.happens(0.1)
        guard let offset = place(key, isStray: isStray), !isStray, world.happens(0.5) else { return }
        await read(key, after: world.happens(0.5) ? .init(topic: "orders", offset: offset + 1) : nil)
    }

    /// Creates a grain with a record, as a start event creates a workflow, and then queries it.
    ///
    /// Once the record is acknowledged, every query must find the grain, regardless of what happens to its partition.
    private func trigger() async {
        let key = "t\(triggered.count)"
        triggered.append(key)
        guard place(key, isStray: false) != nil else { return }
        for _ in 0..<5 {
            if await read(key) { return }
            try? await host.sleep(.microseconds(world.between(1_000, 200_000)))
        }
    }

    private func visit(
        _ key: String, message: some Encodable & Sendable, name: String, kind: GrainCallRequest.Kind
    ) async {
        let adds = kind == .command
        let begun = boards.begin(key, adds: adds)
        let read = history.begin(key)
        // A failed call may have taken effect. It is not retried, because an in-memory grain does not deduplicate
        // requests.
        guard let request = try? request(message, name: name, kind: kind, key: key, id: "visit", of: Board.type),
            let reply = try? await send(request),
            let state = try? MessageCoding.decode(BoardState.self, from: reply.payload),
            // A board that has not been called yet has no activation.
            !state.activation.isEmpty
        else { return }
        boards.answered(key, state: state, beginning: begun, adds: adds)
        if let total = state.total { history.read(key, total: total, beginning: read) }
    }

    // MARK: Final checks

    /// Reads every grain and compares it with what the clients did.
    func checkTotals() {
        for key in keys + triggered {
            running += 1
            _ = Task(executorPreference: host) {
                await self.checkTotal(of: key)
                self.running -= 1
            }
        }
    }

    private func checkTotal(of key: String) async {
        guard history.isTouched(key) else { return }
        let end = kafka.partition(TopicPartition(topic: "orders", partition: partitioner.partition(forKey: key))).end
        var total: Int?
        // Misrouted records need some time to be republished to the correct partition.
        for _ in 0..<40 where total == nil || total != history.expected(of: key) {
            do {
                var request = try request(ReadTotal(), name: ReadTotal.name, kind: .query, key: key, id: "query")
                request.after = .init(topic: "orders", offset: end)
                let reply = try await send(request)
                total = try MessageCoding.decode(Int.self, from: reply.payload)
            } catch {
                world.log("clients: \(key) cannot be read: \(error)")
            }
            try? await host.sleep(.milliseconds(50))
        }
        history.ended(key, total)
    }

    var receiptsExpected: Int { orders }
}
