import OrchestraTesting
import Testing

@testable import Counter

@Suite struct CounterTests {
    @Test func countSurvivesRestart() async throws {
        let cluster = try await TestCluster(CounterApp.application)
        let visits = try cluster.client.grain(Counter.self, key: "visits")
        #expect(try await visits.send(Counter.Add(amount: 3)) == 3)
        try await cluster.restart(with: CounterApp.application)
        #expect(try await visits.send(Counter.Add(amount: 4)) == 7)
        #expect(try await visits.query(Counter.Read()).value == 7)
    }

    @Test func cartsReserveOnlyAvailableStock() async throws {
        let cluster = try await TestCluster(CounterApp.application)
        for number in 1...6 {
            _ = try await cluster.client.grain(Cart.self, key: "ann \(number)").send(Cart.Put(article: "vase"))
        }
        try await cluster.advance(by: .zero)
        let carts = try (1...6).map { try cluster.client.grain(Cart.self, key: "ann \($0)") }
        var full = 0
        var empty = 0
        for cart in carts {
            full += try await cart.query(Cart.Read()).value == ["vase"] ? 1 : 0
            let history = try await cart.elements(of: Cart.history).page.elements
            empty += history == ["vase: Not enough stock: 0 left."] ? 1 : 0
        }
        #expect((full, empty) == (5, 1))
        try await cluster.advance(by: .days(1))
        #expect(try await carts[0].query(Cart.Read()).value == [], "The cart has expired.")
    }

    @Test func writesHeadline() async throws {
        let cluster = try await TestCluster(CounterApp.application)
        let headline = try await cluster.client.start(Headline(text: "Kafka is a log. Grains are actors."))
        #expect(["KAFKA IS A LOG", "GRAINS ARE ACTORS"].contains(try await headline.result()))
    }
}
