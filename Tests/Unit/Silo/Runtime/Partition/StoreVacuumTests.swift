import Foundation
import OrchestraTestSupport
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo

@Suite(.timeLimit(.minutes(5))) struct StoreVacuumTests {
    @Test func aPartitionLosesNothingWhileItsStoreIsVacuumed() async throws {
        try await withTemporaryDirectory { directory in
            var stores = LocalStores(directory: directory.path)
            stores.vacuumInterval = .seconds(2)
            let file = stores.directory(of: 0) + "/state.sqlite"
            let first = try PartitionBench(stores: stores) { limits in
                limits.cacheBytes = 0
                limits.flushInterval = .milliseconds(500)
            }
            var total = 0
            var fileNumbers: [Int] = []
            try await first.serve { bench in
                try await eventually("the file has been replaced five times") {
                    total += 1
                    #expect(try await bench.grain("counter").send(Add(amount: 1)) == total)
                    bench.clock.advance(.milliseconds(300))
                    let number = try #require(
                        FileManager.default.attributesOfItem(atPath: file)[.systemFileNumber] as? Int)
                    if fileNumbers.last != number { fileNumbers.append(number) }
                    return fileNumbers.count > 5
                }
            }
            let second = try PartitionBench(log: first.log, codec: first.codec, clock: first.clock, stores: stores)
            try await second.serve { bench in
                let restored = try await bench.total("counter")
                #expect(restored == total)
            }
            #expect(!FileManager.default.fileExists(atPath: file + ".copy"))
        }
    }
}
