package import OrchestraCore

/// Stops sending calls that keep crashing silos. It is a value without I/O.
///
/// A handler that traps crashes its silo, and the calling node loses its connection during the call. Unrelated calls
/// lose it too, but they normally succeed on a retry. Therefore a call counts only if it lost a connection and never
/// got a response.
///
/// After ``crashLimit`` separate crashes, the circuit opens for that method of that grain. For the same tenant or
/// user, it also opens for that method of all grains of the type, so that they cannot continue with another grain key.
/// The circuit stays open for one minute. Each further crash doubles that time, up to one hour.
package struct CircuitBreaker: Sendable {
    private enum Circuit: Hashable {
        case grain(GrainID, method: String)
        case caller(String, GrainType, method: String)
    }

    private struct History {
        var crashes = 0
        var lastCrash: ContinuousClock.Instant?
        var openUntil: ContinuousClock.Instant?
    }

    /// The number of crashes that opens a circuit.
    package static let crashLimit = 3
    private static let firstOpenTime = Duration.seconds(60)
    private static let longestOpenTime = Duration.hours(1)
    /// A circuit is forgotten after it has been closed for this long without a crash.
    private static let memory = Duration.minutes(10)
    /// Connection losses within this interval count as a single crash.
    private static let sameCrash = Duration.milliseconds(100)

    private var histories: [Circuit: History] = [:]

    package init() {}

    /// Checks whether a call may be sent.
    ///
    /// - Throws: ``OrchestraError`` with `circuitOpen` if the call is blocked because similar calls repeatedly crashed
    ///   a silo.
    package func check(_ request: GrainCallRequest, at now: ContinuousClock.Instant) throws(OrchestraError) {
        guard !histories.isEmpty,
            let end = CircuitBreaker.circuits(of: request).compactMap({ histories[$0]?.openUntil }).max(), end > now
        else { return }
        throw OrchestraError(
            .circuitOpen,
            "Calls to \(request.method) on \(request.grain.type) have repeatedly crashed a silo "
                + "and are blocked for another \((end - now).components.seconds + 1) s.",
            nextStep: "Look for the crash in the silo's log and fix the handler.")
    }

    /// Records a call that finished without a response.
    ///
    /// - Parameter losses: The instants at which a connection ended during the call, in ascending order.
    package mutating func recordUnanswered(_ request: GrainCallRequest, losses: [ContinuousClock.Instant]) {
        guard let latest = losses.last else { return }
        histories = histories.filter { _, history in
            (history.openUntil ?? history.lastCrash ?? latest) + CircuitBreaker.memory > latest
        }
        for circuit in CircuitBreaker.circuits(of: request) {
            var history = histories[circuit] ?? History()
            for loss in losses where history.lastCrash.map({ loss > $0 + CircuitBreaker.sameCrash }) ?? true {
                history.crashes = history.crashes + 1
                history.lastCrash = loss
            }
            if history.crashes >= CircuitBreaker.crashLimit {
                var backoff = Backoff(
                    minimum: CircuitBreaker.firstOpenTime, maximum: CircuitBreaker.longestOpenTime,
                    failures: history.crashes - CircuitBreaker.crashLimit)
                history.openUntil = latest + backoff.next()
            }
            histories[circuit] = history
        }
    }

    private static func circuits(of request: GrainCallRequest) -> [Circuit] {
        let grain = Circuit.grain(request.grain, method: request.method)
        guard let caller = request.caller.tenant ?? request.caller.ownerID else { return [grain] }
        return [grain, .caller(caller, request.grain.type, method: request.method)]
    }
}
