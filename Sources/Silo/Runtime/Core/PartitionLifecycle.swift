package import OrchestraCore
package import OrchestraKafka

/// The state machine for a partition's ownership on one silo. The runtime reports events and performs the directives.
///
/// Safety depends on the order of the steps. The silo revokes the claims of all previous owners, joins its producer,
/// and writes its own claim. Only then does it read the changelog to the end, revoking any new claims. See
/// ``PartitionClaims``.
///
/// A standby only follows the changelog, so that it has little left to read when it becomes the assigned owner.
///
/// An owner that fails for any reason starts again from the first step. A fencing error does not reveal whether another
/// silo took over or the broker timed the transaction out, and a commit without a response reveals nothing. Only the
/// claims in the changelog show who owns the partition.
package struct PartitionLifecycle: Sendable {
    package enum State: Sendable, Hashable {
        /// → following, released
        case unowned
        /// Reading the changelog until the silo is the assigned owner. → clearing, backingOff, stopped, released
        case following
        /// Revoking the claims of previous owners. → joining, following, backingOff, stopped, released
        case clearing
        /// Joining the silo's producer. → claiming, backingOff, stopped, released
        case joining
        /// → restoring, draining, backingOff, stopped
        case claiming
        /// Reading the rest of the changelog and deleting revoked claims. → serving, draining, backingOff, stopped
        case restoring
        /// → draining, backingOff, stopped
        case serving
        /// Finishing the current batch or takeover step, which may be committing. → released, stopped
        case draining
        /// → following, released
        case backingOff
        /// Released gracefully. This state is final.
        case released
        /// Stopped by an error that needs an operator's attention. This state is final.
        case stopped

        /// Whether this silo may be writing to the partition.
        package var isHolding: Bool {
            switch self {
            case .joining, .claiming, .restoring, .serving, .draining: true
            case .unowned, .following, .clearing, .backingOff, .released, .stopped: false
            }
        }

        package var isFinal: Bool { self == .released || self == .stopped }
    }

    package enum Event: Sendable {
        case start
        /// The changelog has been read, and the silo is the assigned owner.
        case assigned
        /// The silo is no longer the assigned owner.
        case withdrawn
        /// The claims of all previous owners have been revoked.
        case revoked
        case joined
        case claimed
        case restored
        /// The partition should be released.
        case drainRequested
        /// The last batch has committed.
        case drained
        case backedOff
        /// The current step failed. The outcome of a commit may be unknown.
        case failed(KafkaError)
        /// The changelog and the input topics contradict each other.
        case contradiction(OrchestraError)
    }

    package enum Directive: Sendable {
        /// Follow the changelog until the silo is the assigned owner.
        case follow
        /// Revoke the claims of previous owners.
        case revoke
        /// Join the silo's producer.
        case join
        case writeClaim
        case restore
        case serve
        /// Stop accepting input and commit the current batch.
        case finish
        /// Leave the producer, discard the state, wait, and start again.
        case backOff(Duration)
        /// Close the partition, and report the error if there is one.
        case close(OrchestraError?)
        case nothing
    }

    package private(set) var state = State.unowned
    private let partition: Int32
    private var backoff = Backoff()

    package init(partition: Int32) {
        self.partition = partition
    }

    package mutating func handle(_ event: Event) -> Directive {
        switch (state, event) {
        case (.released, _), (.stopped, _): return .nothing
        case (.unowned, .start), (.backingOff, .backedOff): return move(to: .following, .follow)
        case (.following, .assigned): return move(to: .clearing, .revoke)
        case (.clearing, .withdrawn): return move(to: .following, .follow)
        case (.clearing, .revoked): return move(to: .joining, .join)
        case (.joining, .joined): return move(to: .claiming, .writeClaim)
        case (.claiming, .claimed): return move(to: .restoring, .restore)
        case (.restoring, .restored):
            backoff.reset()
            return move(to: .serving, .serve)
        case (.draining, .drained): return move(to: .released, .close(nil))
        case (.claiming, .drainRequested), (.restoring, .drainRequested), (.serving, .drainRequested):
            return move(to: .draining, .finish)
        case (.draining, .drainRequested): return .nothing
        case (_, .drainRequested): return move(to: .released, .close(nil))
        case (_, .contradiction(let error)): return move(to: .stopped, .close(error))
        case (.draining, .claimed), (.draining, .restored), (.draining, .failed):
            return move(to: .released, .close(nil))
        case (_, .failed(let error)): return recover(from: error)
        default:
            preconditionFailure("Partition \(partition) received \(event) in the state \(state).")
        }
    }

    private mutating func recover(from error: KafkaError) -> Directive {
        switch error.kind {
        case .badConfiguration, .unknownTopic:
            let reason = OrchestraError(
                .badConfiguration, "Partition \(partition): \(error.message)", nextStep: error.nextStep, cause: error)
            return move(to: .stopped, .close(reason))
        default:
            return move(to: .backingOff, .backOff(backoff.next()))
        }
    }

    private mutating func move(to next: State, _ directive: Directive) -> Directive {
        state = next
        return directive
    }
}
