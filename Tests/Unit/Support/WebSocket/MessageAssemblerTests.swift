import NIOCore
import Testing

@testable import OrchestraWebSocket

/// Tests the main rules of the framing. `make test-websocket` runs the complete Autobahn suite.
@Suite struct MessageAssemblerTests {
    /// Feeds bytes one at a time to the client side of a connection.
    private func events(_ bytes: [UInt8]) throws(WebSocket.Closed) -> [MessageAssembler.Event] {
        var assembler = MessageAssembler(expectsMask: false, maximumSize: 4)
        var input: ByteBuffer = ByteBuffer()
        var events: [MessageAssembler.Event] = []
        for byte in bytes {
            input.writeInteger(byte)
            while let event = try assembler.next(from: &input) { events.append(event) }
        }
        return events
    }

    @Test func joinsFragmentsThatSplitACharacterAroundAPing() throws {
        #expect(try events([0x01, 1, 0xC3, 0x89, 0, 0x80, 1, 0xA9]) == [.ping(ByteBuffer()), .message(.text("é"))])
    }

    @Test(
        arguments: [
            ([0xC1, 0], 1_002), ([0x83, 0], 1_002), ([0x81, 0x80], 1_002), ([0x80, 0], 1_002), ([0x09, 0], 1_002),
            ([0x88, 2, 0x03, 0xED], 1_002), ([0x81, 1, 0xFF], 1_007), ([0x02, 3, 1, 2, 3, 0x80, 2, 4, 5], 1_009),
            ([0x82, 127, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF], 1_009),
        ] as [([UInt8], Int)])
    func failsTheConnection(_ bytes: [UInt8], code: Int) {
        let error = #expect(throws: WebSocket.Closed.self) { try events(bytes) }
        #expect(error?.code == code)
    }
}
