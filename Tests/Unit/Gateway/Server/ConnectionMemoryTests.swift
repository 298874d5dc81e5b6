import NIOCore
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraGateway

@Suite struct ConnectionMemoryTests {
    private let budget = ConnectionMemory(limit: 1_000 << 10, logger: quiet)

    /// Returns the account of a connection with one unanswered request.
    private func account(_ address: String, kibibytes: Int) -> ConnectionMemory.Account {
        let account = ConnectionMemory.Account(in: budget, address: address)
        account.addRequest(size: kibibytes << 10)
        return account
    }

    /// Returns which accounts have been evicted. Afterwards, none can be evicted any more.
    private func evictions(of accounts: [ConnectionMemory.Account]) -> [Bool] {
        accounts.map { !$0.eviction.resolve(false) }
    }

    @Test func theAddressThatHoldsTheMostIsEvictedFirst() {
        let accounts = [account("ada", kibibytes: 350)] + (0..<3).map { _ in account("mallory", kibibytes: 250) }
        #expect(evictions(of: accounts) == [false, true, false, false])
    }

    @Test func aConnectionThatMakesProgressOutlastsOthersOfItsAddress() {
        let upload = account("proxy", kibibytes: 400)
        let stalled = account("proxy", kibibytes: 400)
        upload.transferInput(size: 1)
        // More input is no progress.
        stalled.changeQueuedSize(by: 1)
        stalled.changeQueuedSize(by: -1)
        stalled.addBody(size: 1)
        #expect(evictions(of: [upload, stalled, account("proxy", kibibytes: 400)]) == [false, true, false])
    }

    @Test func ordinaryRequestsAreNeverEvicted() {
        let ordinary = (0..<1_000).map { _ in account("proxy", kibibytes: 4) }
        #expect(evictions(of: [account("proxy", kibibytes: 2_000)]) == [true])
        #expect(!evictions(of: ordinary).contains(true))
    }

    @Test func aClosedConnectionCountsUntilItsTaskEnds() {
        for _ in 0..<100 {
            let finished = account("ada", kibibytes: 1)
            finished.close()
            finished.end()
        }
        let waiting = (0..<100).map { _ in account("mallory", kibibytes: 1) }
        for account in waiting { account.close() }
        #expect((20...31).contains(evictions(of: waiting).count { !$0 }))
    }

    @Test func manyClosedConnectionsOfKnownCallersEvictNothing() {
        let upload = account("proxy", kibibytes: 100)
        let streams = (0..<100).map { _ in account("proxy", kibibytes: 1) }
        for stream in streams {
            stream.transferInput(size: 1 << 10)
            stream.close()
        }
        #expect(!evictions(of: [upload] + streams).contains(true))
    }

    @Test func anEvictedConnectionCausesNoFurtherEvictions() {
        let accounts = [account("proxy", kibibytes: 500), account("proxy", kibibytes: 600)]
        // Closing would make the account larger, and its task has not ended yet.
        accounts[0].close()
        #expect(evictions(of: accounts + [account("proxy", kibibytes: 400)]) == [true, false, false])
    }

    @Test func onlyTheRequestThatIsBeingHandledCanBeTransferred() {
        let connection = account("mallory", kibibytes: 1)
        connection.addRequest(size: 900 << 10)
        connection.transferInput(size: 900 << 10)
        #expect(evictions(of: [connection, account("ada", kibibytes: 200)]) == [true, false])
    }

    @Test func aLargeHeadStillCountsAfterItsSenderIsKnown() {
        let streams = (0..<20).map { _ in
            let stream = account("mallory", kibibytes: 90)
            stream.transferHead(size: 90 << 10)
            return stream
        }
        #expect(evictions(of: streams).contains(true))
    }

    @Test func theRestOfAnAnsweredRequestDoesNotCount() {
        let connection = account("ada", kibibytes: 900)
        connection.endRequest()
        connection.addBody(size: 2_000 << 10)
        #expect(evictions(of: [connection, account("bob", kibibytes: 900)]) == [false, false])
    }

    @Test(arguments: [
        ("192.0.2.7", "192.0.2.7"), ("::ffff:192.0.2.7", "::ffff:192.0.2.7"), ("::1", "::1"),
        ("2001:db8:0:1:a:b:c:d", "2001:db8:0:1::/64"),
    ])
    func anIPv6NetworkCountsAsOneAddress(address: String, name: String) throws {
        #expect(try SocketAddress(ipAddress: address, port: 80).limitedAddress == name)
    }
}
