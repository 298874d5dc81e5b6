import NIOCore
import NIOEmbedded
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraGateway

@Suite struct InputSchedulerTests {
    /// Records what a connection's later handlers receive.
    private final class Recorder: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer

        var events: [String] = []

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            events.append(String(buffer: unwrapInboundIn(data)))
        }

        func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) { events.append("\(event)") }
    }

    /// Counts the reads that reach the socket.
    private final class ReadCounter: ChannelOutboundHandler {
        typealias OutboundIn = ByteBuffer

        var count = 0

        func read(context: ChannelHandlerContext) { count += 1 }
    }

    /// A connection whose scheduler has used up its slice.
    private struct Fixture {
        let recorder = Recorder()
        let reads = ReadCounter()
        let scheduler: InputScheduler
        let memory = ConnectionMemory.Account(in: ConnectionMemory(limit: 64 << 10, logger: quiet), address: "ada")
        let connection: EmbeddedChannel

        init() {
            let scheduler = InputScheduler {}
            self.scheduler = scheduler
            let handler = ScheduledInputHandler(scheduler: scheduler, memory: memory)
            connection = EmbeddedChannel(handlers: [reads, handler, recorder])
            while scheduler.isAvailable { scheduler.process { _ = (0..<100).shuffled() } }
        }

        func runSlices() {
            while !scheduler.isAvailable { scheduler.runSlice() }
        }
    }

    @Test func theEndOfTheInputAndFurtherReadsWaitForTheQueuedInput() throws {
        let fixture = Fixture()
        try fixture.connection.writeInbound(ByteBuffer(string: "first"))
        try fixture.connection.writeInbound(ByteBuffer(string: "second"))
        fixture.connection.read()
        fixture.connection.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
        #expect(fixture.recorder.events.isEmpty)
        #expect(fixture.reads.count == 0)

        fixture.runSlices()
        #expect(fixture.recorder.events == ["first", "second", "inputClosed"])
        #expect(fixture.reads.count == 1)
    }

    @Test func aGracefulShutdownDoesNotOvertakeAQueuedRequest() throws {
        let fixture = Fixture()
        try fixture.connection.writeInbound(ByteBuffer(string: "request"))
        fixture.connection.pipeline.fireUserInboundEventTriggered(ChannelShouldQuiesceEvent())
        fixture.runSlices()
        #expect(fixture.recorder.events == ["request", "\(ChannelShouldQuiesceEvent())"])
    }

    @Test func theInputOfAClosedConnectionIsDiscarded() throws {
        let fixture = Fixture()
        try fixture.connection.writeInbound(ByteBuffer(string: "late"))
        fixture.connection.pipeline.fireChannelInactive()
        fixture.runSlices()
        #expect(fixture.recorder.events.isEmpty)
    }

    @Test func queuedInputCountsTowardTheMemoryOfConnections() throws {
        let fixture = Fixture()
        try fixture.connection.writeInbound(ByteBuffer(repeating: 0, count: 100 << 10))
        #expect(fixture.memory.eviction.isResolved)
    }
}
