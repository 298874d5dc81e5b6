import OrchestraCore

extension API {
    /// A member that has been told to stop.
    struct StoppingMember: APIValue {
        enum Status: String, APIValue, CaseIterable {
            case draining, killed
        }

        var id: String
        var status: Status
    }

    struct PoolList: APIValue {
        var pools: [Pool]
    }

    /// A pool of workers.
    struct Pool: APIValue {
        var name: String
        /// The names of the agents and activities that the pool runs.
        var agents: [String]
        var workers: [String]
        var openTasks: Int
        /// The number of tasks that have been completed since the pool's topic was created.
        var doneTasks: Int
    }

    /// A record that could not be processed.
    struct DeadLetter: APIValue {
        /// The dead letter's own partition. With the offset, it identifies the dead letter.
        var partition: Int
        var offset: Int
        /// The topic of the original record.
        var topic: String
        @Nullable var key: String?
        var code: String
        var reason: String
        var attempts: Int
        var node: String
        var at: Timestamp
        /// The size of the original record.
        var bytes: Int
    }

    /// The position of a record that has been written again.
    struct ReplayedRecord: APIValue {
        var topic: String
        var partition: Int
        var offset: Int
    }

    struct Statistics: APIValue {
        /// The work of all workers in one minute.
        struct Minute: APIValue {
            var start: Timestamp
            var tasks: Int
            var failures: Int
            @Nullable var medianMilliseconds: Double?
            @Nullable var p95Milliseconds: Double?
            /// The mean number of tasks that waited for a worker.
            var waitingTasks: Double
            var tokens: Int
            /// The cost in currency units.
            var cost: Double
        }

        var minutes: [Minute]
    }
}
