import Foundation
import NIOCore
import OrchestraCore
import OrchestraTestSupport
import OrchestraTransport
import ServiceLifecycle
import Synchronization
import Testing

/// Tests grain calls over real sockets.
@Suite struct CallTests {
    @Test func callReturnsReply() async throws {
        try await withServer(ScriptedHandler.echo) { server, port in
            try await withClient(port) { client in
                let reply = try await client.handle(request([7, 8]))
                #expect(reply == GrainCallReply(version: 2, payload: [7, 8]))
                #expect(client.status.values.first == .connected(NodeIdentity(nodeID: "s1", role: .silo)))
                #expect(client.isConnected)
                #expect(server.counters.calls == 1 && server.counters.connections == 1)
            }
        }
    }

    /// Gossip shares the event loop, so a busy executor must not starve the sockets.
    @Test func busyExecutorDoesNotStarveSockets() async throws {
        let isBusy = OneShot<Void>()
        let secondCallArrived = OneShot<Void>()
        let handler = ScriptedHandler { request async throws(OrchestraError) in
            (request.payload == [1] ? isBusy : secondCallArrived).resolve(())
            let end = ContinuousClock.now + .seconds(15)
            while !secondCallArrived.isResolved, .now < end {
                // Suspend, and resume as the next job on the same executor.
                await CallTests.yieldToExecutor()
            }
            return GrainCallReply(version: secondCallArrived.isResolved ? 1 : 0, payload: [])
        }
        try await withServer(handler) { _, port in
            try await withClient(port) { client in
                async let busy = client.handle(request([1]))
                await isBusy.value()
                _ = try await client.handle(request([2]))
                let reply = try await busy
                #expect(reply.version == 1)
            }
        }
    }

    private static func yieldToExecutor(isolation: isolated (any Actor)? = #isolation) async {
        await Task { #expect(isolation != nil) }.value
    }

    @Test func requestArrivesIntact() async throws {
        let seen = Mutex<GrainCallRequest?>(nil)
        let handler = ScriptedHandler { request async throws(OrchestraError) in
            seen.withLock { $0 = request }
            return GrainCallReply(version: 0, payload: [])
        }
        var sent = WireTests.request(7)
        sent.timeLeft = .seconds(20)
        try await withServer(handler) { _, port in
            try await withClient(port) { client in _ = try await client.handle(sent) }
        }
        var received = try #require(seen.withLock { $0 })
        #expect(received.timeLeft > .seconds(10) && received.timeLeft <= .seconds(20))
        received.timeLeft = sent.timeLeft
        #expect(received == sent)
    }

    @Test func errorsArriveWithCodeMessageAndNextStep() async throws {
        let handler = ScriptedHandler { _ async throws(OrchestraError) in
            throw OrchestraError(.quarantined, "state of x", nextStep: "look at it")
        }
        try await withServer(handler) { _, port in
            try await withClient(port) { client in
                let error = await failure { () async throws(OrchestraError) in try await client.handle(request()) }
                #expect(error?.code == .quarantined)
                #expect(error?.message == "state of x" && error?.nextStep == "look at it")
            }
        }
    }

    /// Each response must reach its own caller, regardless of the order in which the calls complete.
    @Test func handlesManyConcurrentCalls() async throws {
        let gate = Gate()
        try await withServer(gate.handler) { _, port in
            try await withClient(port) { client in
                try await withThrowingTaskGroup(of: Bool.self) { group in
                    for number in 0..<2000 {
                        group.addTask {
                            let payload = Bytes("payload of \(number)".utf8)
                            return try await client.handle(request(payload)).payload == payload
                        }
                    }
                    try await eventually("2000 calls are waiting") { gate.waiting.load(ordering: .relaxed) == 2000 }
                    gate.open()
                    for try await isCorrect in group { #expect(isCorrect) }
                }
            }
        }
    }

    /// Inline responses are produced on the event loop, in any order relative to other calls.
    @Test func respondsInlineWhenPossible() async throws {
        var handler = ScriptedHandler.echo
        handler.inlineReply = { request throws(OrchestraError) in
            switch request.payload {
            case [1]: return GrainCallReply(version: 77, payload: [7])
            case [2]: throw OrchestraError(.handlerFailed, "no")
            default: return nil
            }
        }
        try await withServer(handler) { server, port in
            try await withClient(port) { client in
                async let late = client.handle(request([3, 3]))
                let reply = try await client.handle(request([1]))
                #expect(reply == GrainCallReply(version: 77, payload: [7]))
                let error = await failure { () async throws(OrchestraError) in try await client.handle(request([2])) }
                #expect(error?.code == .handlerFailed)
                #expect(try await late == GrainCallReply(version: 2, payload: [3, 3]))
                #expect(server.counters.calls == 3)
                #expect(server.callsInProgress == 0)
            }
        }
    }

    /// A blocked node is unreachable, but no other node would take over its partitions unless it exits.
    @Test func blockedHandlerTerminatesProcess() async {
        await #expect(processExitsWith: .failure) {
            var handler = ScriptedHandler.echo
            handler.inlineReply = { _ in while true { sched_yield() } }
            var limits = TransportLimits()
            limits.handlerTimeout = .milliseconds(200)
            try await withServer(handler, limits: limits) { _, port in
                try await withClient(port) { client in _ = try await client.handle(request()) }
            }
        }
    }

    @Test func transfersMultiMegabytePayloads() async throws {
        try await withServer(ScriptedHandler.echo) { _, port in
            try await withClient(port) { client in
                let payload = Bytes(repeating: 0xAB, count: 8 << 20)
                async let first = client.handle(request(payload)).payload
                async let second = client.handle(request(payload)).payload
                let equal = try await (first == payload, second == payload)
                #expect(equal == (true, true))
            }
        }
    }

    @Test func deadlineCancelsCallOnBothSides() async throws {
        let gate = Gate()
        try await withServer(gate.handler) { server, port in
            try await withClient(port) { client in
                try await eventually("the client is connected") { client.isConnected }
                let start = ContinuousClock.now
                let query = await failure { () async throws(OrchestraError) in
                    try await client.handle(request(timeLeft: .milliseconds(200)))
                }
                #expect(query?.code == .deadlineExceeded)
                #expect(ContinuousClock.now - start >= .milliseconds(200))
                let command = await failure { () async throws(OrchestraError) in
                    try await client.handle(request(kind: .command, timeLeft: .milliseconds(200)))
                }
                #expect(command?.code == .outcomeUnknown, "the command was sent, so it may have been applied")
                try await eventually("the server's tasks are cancelled") { server.callsInProgress == 0 }
            }
        }
    }

    @Test func callWithZeroTimeoutFails() async throws {
        try await withServer(ScriptedHandler.echo) { _, port in
            try await withClient(port) { client in
                let error = await failure { () async throws(OrchestraError) in
                    try await client.handle(request(timeLeft: .zero))
                }
                #expect(error?.code == .deadlineExceeded || error?.code == .unavailable)
            }
        }
    }

    @Test func cancellingCallerCancelsHandler() async throws {
        let gate = Gate()
        try await withServer(gate.handler) { server, port in
            try await withClient(port) { client in
                let call = Task { () async throws(OrchestraError) in try await client.handle(request()) }
                try await eventually("the call is waiting") { gate.waiting.load(ordering: .relaxed) == 1 }
                call.cancel()
                #expect(await error(of: call)?.code == .unavailable)
                try await eventually("the handler is cancelled") { gate.cancelled.load(ordering: .relaxed) == 1 }
                let answer = try await client.handle(request(timeLeft: .seconds(20), newerThan: nil), after: gate)
                    .version
                #expect(answer == 1)
                #expect(server.counters.abandoned == 1)
            }
        }
    }

    @Test func queuedCallsCompleteFallBackToTaskOrCancel() async throws {
        let waiting = Mutex<[UInt8: GrainCallHandler.ReplyCallback]>([:])
        var handler = ScriptedHandler.echo
        handler.queue = { request, answer in
            guard let name = request.payload.first else {
                let answers = waiting.withLock { $0 }
                answers[1]?(.success(GrainCallReply(version: 9, payload: [])))
                answers[2]?(nil)
                return nil
            }
            waiting.withLock { $0[name] = answer }
            return { answer(.failure(OrchestraError(.outcomeUnknown, "cancelled"))) }
        }
        try await withServer(handler) { server, port in
            try await withClient(port) { client in
                let calls = (UInt8(1)...3).map { name in Task { try await client.handle(request([name])) } }
                try await eventually("all calls are queued") { waiting.withLock { $0.count } == 3 }
                _ = try await client.handle(request([]))
                let answered = try await calls[0].value
                let fallback = try await calls[1].value
                #expect(answered.version == 9 && fallback.payload == [2])
                #expect(server.callsInProgress == 1)
                calls[2].cancel()
                try await eventually("no call is in progress") { server.callsInProgress == 0 }
            }
        }
    }

    @Test func rejectsExcessCallsWithoutAffectingOthers() async throws {
        let gate = Gate()
        var limits = TransportLimits()
        limits.maximumCalls = 3
        try await withServer(gate.handler, limits: limits) { server, port in
            try await withClient(port) { client in
                let calls = (0..<3).map { _ in
                    Task { () async throws(OrchestraError) in try await client.handle(request()) }
                }
                try await eventually("three calls are waiting") { gate.waiting.load(ordering: .relaxed) == 3 }
                let error = await failure { () async throws(OrchestraError) in try await client.handle(request()) }
                #expect(error?.code == .overloaded)
                #expect(server.counters.overloaded == 1)
                gate.open()
                for call in calls {
                    let answer = try await call.value.version
                    #expect(answer == 1)
                }
                let answer = try await client.handle(request()).version
                #expect(answer == 1)
            }
        }
    }

    @Test func clientLimitsPendingCalls() async throws {
        let gate = Gate()
        var limits = TransportLimits()
        limits.maximumClientCalls = 2
        try await withServer(gate.handler) { _, port in
            try await withClient(port, limits: limits) { client in
                let calls = (0..<2).map { _ in
                    Task { () async throws(OrchestraError) in try await client.handle(request()) }
                }
                try await eventually("two calls are waiting") { gate.waiting.load(ordering: .relaxed) == 2 }
                let error = await failure { () async throws(OrchestraError) in try await client.handle(request()) }
                #expect(error?.code == .overloaded)
                gate.open()
                for call in calls { _ = try await call.value }
                let answer = try await client.handle(request()).version
                #expect(answer == 1)
            }
        }
    }

    @Test(arguments: [(4, 100), (100, 4)])
    func aTenantLeavesRoomForTheCallsOfOthers(clientLimit: Int, serverLimit: Int) async throws {
        let gate = Gate()
        var limits = TransportLimits()
        limits.maximumClientCalls = clientLimit
        limits.maximumCalls = serverLimit
        try await withServer(gate.handler, limits: limits) { _, port in
            try await withClient(port, limits: limits) { client in
                var calls = (0..<3).map { _ in Task { try await client.handle(request(key: "~evil~a")) } }
                try await eventually("three calls are waiting") { gate.waiting.load(ordering: .relaxed) == 3 }
                let error = await failure { () async throws(OrchestraError) in
                    try await client.handle(request(key: "~evil~b"))
                }
                #expect(error?.code == .overloaded)
                calls.append(Task { try await client.handle(request(key: "~acme~a")) })
                try await eventually("four calls are waiting") { gate.waiting.load(ordering: .relaxed) == 4 }
                gate.open()
                for call in calls { _ = try await call.value }
            }
        }
    }

    @Test func aCallOvertakesTheCallsOfABusyTenant() async throws {
        let crowd = Gate()
        let latecomer = Gate()
        let finishedCount = Atomic<UInt64>(0)
        let handler = ScriptedHandler { request async throws(OrchestraError) in
            switch request.grain.key {
            case "~evil~a": await crowd.pass()
            case "~acme~a": await latecomer.pass()
            default:
                // One job wakes all the calls, as a commit does.
                crowd.open()
                latecomer.open()
            }
            return GrainCallReply(version: finishedCount.add(1, ordering: .relaxed).newValue, payload: [])
        }
        try await withServer(handler) { _, port in
            try await withClient(port) { client in
                // These tasks are unstructured, because the test awaits the last call before the others.
                let calls = (0..<500).map { _ in Task { try await client.handle(request(key: "~evil~a")) } }
                let last = Task { try await client.handle(request(key: "~acme~a")) }
                try await eventually("all calls are waiting") {
                    crowd.waiting.load(ordering: .relaxed) == 500 && latecomer.waiting.load(ordering: .relaxed) == 1
                }
                _ = try await client.handle(request(key: "wake"))
                let place = try await last.value.version
                #expect(place < 20)
                for call in calls { _ = try await call.value }
            }
        }
    }

    @Test func oversizedCallFailsWithoutClosingConnection() async throws {
        var limits = TransportLimits()
        limits.maximumFrameLength = 10_000
        let handler = ScriptedHandler { request async throws(OrchestraError) in
            GrainCallReply(version: 1, payload: Bytes(repeating: 0, count: request.payload.count * 5000))
        }
        try await withServer(handler, limits: limits) { server, port in
            try await withClient(port, limits: limits) { client in
                let argument = await failure { () async throws(OrchestraError) in
                    try await client.handle(request(Bytes(repeating: 1, count: 9000)))
                }
                #expect(argument?.code == .tooLarge)
                let answer = await failure { () async throws(OrchestraError) in
                    try await client.handle(request([1, 2]))
                }
                #expect(answer?.code == .tooLarge)
                let length = try await client.handle(request([1])).payload.count
                #expect(length == 5000)
                #expect(server.counters.connections == 1)
            }
        }
    }

    @Test func rejectsMalformedRequestBeforeSending() async throws {
        try await withServer(ScriptedHandler.echo) { server, port in
            try await withClient(port) { client in
                for bad in ["", String(repeating: "x", count: 129)] {
                    var call = request()
                    call.requestID = bad
                    let error = await failure { () async throws(OrchestraError) in try await client.handle(call) }
                    #expect(error?.code == .invalidArgument)
                }
                #expect(server.counters.calls == 0)
            }
        }
    }
}

/// Returns the error that a call throws, or `nil` if the call succeeds.
func failure<R>(_ call: () async throws(OrchestraError) -> R) async -> OrchestraError? {
    do throws(OrchestraError) {
        _ = try await call()
        return nil
    } catch {
        return error
    }
}

func error<R: Sendable>(of task: Task<R, any Error>) async -> OrchestraError? {
    if case .failure(let error) = await task.result { error as? OrchestraError } else { nil }
}

extension CallClient {
    /// Opens the gate, then makes the call.
    func handle(_ request: GrainCallRequest, after gate: Gate) async throws -> GrainCallReply {
        gate.open()
        return try await handle(request)
    }
}
