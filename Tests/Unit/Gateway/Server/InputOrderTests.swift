import Testing

@testable import OrchestraGateway

@Suite struct InputOrderTests {
    @Test func aSmallRequestOvertakesTheBacklogsOfManyAddresses() {
        var order = InputOrder<String>()
        for index in 0..<1_000 { order.append("flood", size: 8 << 10, from: "mallory-\(index % 100)") }
        order.append("request", size: 500, from: "ada")
        #expect(order.popFirst() == "request")
    }

    @Test func theInputOfAnAddressKeepsItsOrder() {
        var order = InputOrder<Int>()
        for (index, size) in [8_000, 1, 0, 3_000].enumerated() { order.append(index, size: size, from: "proxy") }
        #expect((0..<5).map { _ in order.popFirst() } == [0, 1, 2, 3, nil])
    }

    @Test func aStreamOfSmallRequestsDoesNotStarveAnUpload() {
        var order = InputOrder<String>()
        order.append("upload", size: 8 << 10, from: "ada")
        let served = (0..<100).map { index in
            order.append("request", size: 1, from: "mallory-\(index)")
            return order.popFirst()
        }
        #expect(served.contains("upload"))
    }
}
