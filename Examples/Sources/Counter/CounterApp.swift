import Orchestra

/// An application with three grain types, one workflow and one agent.
///
///     swift run counter up
///     swift run counter call counter/visits Add '{"amount": 3}'
///     swift run counter run --workflow headline "Kafka is a log. Grains are actors. Agents do the work."
@main
struct CounterApp: OrchestraApplication {
    static let application = Application(
        grains: [Counter.self, Offer.self, Cart.self], workflows: [Headline.self], agents: [headlineWriter])
}
