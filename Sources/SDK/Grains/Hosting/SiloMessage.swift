package import OrchestraCore

/// A network that delivers calls to silos by name.
package protocol SiloNetwork: Sendable {
    /// Sends a call to a silo and returns the reply.
    ///
    /// - Throws: ``OrchestraError``. This is the silo's own error, `unavailable` if the silo is unknown or unreachable
    ///   and nothing was sent, or `outcomeUnknown` if a command was sent but no response arrived.
    func send(_ request: GrainCallRequest, to silo: String) async throws(OrchestraError) -> GrainCallReply
}

/// A control message for a silo. It is sent as a call to a reserved grain type.
package enum SiloMessage: Sendable, Equatable {
    /// Asks the current owner to release a partition to its assigned owner.
    case release(ReleaseRequest)
    /// Requests the status of the silo's partitions.
    case describePartitions
    /// Searches the silo's grains. A search from a client is also forwarded to all other silos.
    case search(GrainSearch)
    /// Asks the silo to hand off all its partitions and accept no new ones. The silo keeps running.
    case drain(silo: String)
    /// Asks silos to start no batches for a time, so that a backup can find a consistent cut.
    case pause(PauseRequest)

    package static let grainType: GrainType = "orchestra.silo"
    package static let releaseMethod = "Release"
    private static let describeMethod = "DescribePartitions"
    package static let drainMethod = "Drain"
    private static let searchMethod = "List"
    package static let pauseMethod = "Pause"

    /// Decodes a message. Throws `unimplemented` for an unknown method and `invalidArgument` for an invalid payload.
    package init(_ request: GrainCallRequest) throws(OrchestraError) {
        switch request.method {
        case SiloMessage.releaseMethod:
            self = .release(try MessageCoding.decode(ReleaseRequest.self, from: request.payload))
        case SiloMessage.describeMethod: self = .describePartitions
        case SiloMessage.searchMethod: self = .search(try MessageCoding.decode(GrainSearch.self, from: request.payload))
        case SiloMessage.drainMethod:
            self = .drain(silo: try MessageCoding.decode(String.self, from: request.payload))
        case SiloMessage.pauseMethod: self = .pause(try MessageCoding.decode(PauseRequest.self, from: request.payload))
        default:
            throw OrchestraError(.unimplemented, "The silo does not support the message \"\(request.method)\".")
        }
    }

    package func request(timeLeft: Duration) throws(OrchestraError) -> GrainCallRequest {
        let (method, payload) =
            switch self {
            case .release(let request): (SiloMessage.releaseMethod, try MessageCoding.encode(request))
            case .describePartitions: (SiloMessage.describeMethod, [])
            case .search(let wanted): (SiloMessage.searchMethod, try MessageCoding.encode(wanted))
            case .pause(let request): (SiloMessage.pauseMethod, try MessageCoding.encode(request))
            case .drain(let silo): (SiloMessage.drainMethod, try MessageCoding.encode(silo))
            }
        return GrainCallRequest(
            requestID: "silo", grain: try GrainID(type: SiloMessage.grainType, key: "any"), kind: .query,
            method: method, payload: payload, timeLeft: timeLeft)
    }
}

/// A request to delay batches. Commands wait in the meantime, and queries are still answered.
package struct PauseRequest: Sendable, Equatable, Codable {
    /// The length of the pause, which silos limit to 3,000. The value 0 ends a pause.
    package var milliseconds: Int
    /// Whether the receiving silo forwards the request to all other silos.
    package var isEverywhere = true

    package init(milliseconds: Int) { self.milliseconds = milliseconds }
}

/// A request from a partition's assigned owner that the current owner finish its work and release the partition.
package struct ReleaseRequest: Sendable, Equatable, Codable {
    package var partition: Int32
    /// The assigned owner, which sends the request.
    package var requester: String
    /// The generation of the process that made the claim. A different process with the same name confirms the release
    /// only if it can prove it.
    package var generation: Int64?
    /// The silo that holds the claim. Another silo may now have its address and must not respond on its behalf.
    package var owner: String

    package init(partition: Int32, requester: String, generation: Int64? = nil, owner: String) {
        self.partition = partition
        self.requester = requester
        self.generation = generation
        self.owner = owner
    }
}

/// The response to a ``ReleaseRequest``. It states whether the silo has stopped committing to the partition.
package struct ReleaseReply: Sendable, Equatable, Codable {
    package var isReleased: Bool

    package init(isReleased: Bool) {
        self.isReleased = isReleased
    }

    package init(_ reply: GrainCallReply) throws(OrchestraError) {
        self = try MessageCoding.decode(ReleaseReply.self, from: reply.payload)
    }

    package func reply() throws(OrchestraError) -> GrainCallReply {
        GrainCallReply(version: 0, payload: try MessageCoding.encode(self))
    }
}
