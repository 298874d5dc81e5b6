extension Team {
    /// The tasks that the manager of a plan-and-execute team assigns, or its final answer.
    ///
    /// A reviewer sees a plan as JSON and can edit it.
    public struct Plan: Codable, Sendable, Hashable {
        /// One assignment for one member.
        public struct Task: Codable, Sendable, Hashable {
            /// A short name that is unique within the plan.
            public var id: String
            /// The name of the member who does the task.
            public var agent: String
            /// The text that the member receives.
            public var instruction: String
            /// The ids of the tasks whose results the member needs. They can belong to an earlier plan.
            public var dependsOn: [String]?
        }

        /// The state of a task. A team has the query value `plan`, which lists these for the current plan.
        public struct Progress: Codable, Sendable, Hashable {
            /// The stages of a task.
            public enum Status: String, Codable, Sendable, Hashable {
                /// The task has not started. It never starts if a task that it depends on fails.
                case waiting
                /// The member is working.
                case running
                /// The member has answered.
                case completed
                /// The member could not answer.
                case failed
            }

            /// The task's id.
            public var id: String
            /// The name of the member who does the task.
            public var agent: String
            /// The task's stage.
            public var status: Status
        }

        /// The tasks. There are none if the manager answers.
        public var tasks: [Task]
        /// The team's answer. It is ignored if there are tasks.
        public var answer: String?

        private static let maximumTasks = 50

        /// The reason why a plan cannot run, in words for the manager.
        struct Problem: Error { var reason: String }

        /// Returns the tasks in an order in which each follows those that it depends on (Kahn's algorithm).
        ///
        /// - Parameters:
        ///   - members: The names of the team's members.
        ///   - completed: The ids of the tasks that earlier plans have completed.
        func orderedTasks(members: [String], completed: Set<String>) throws(Problem) -> [Task] {
            guard tasks.count <= Plan.maximumTasks else {
                throw Problem(reason: "A plan can have at most \(Plan.maximumTasks) tasks.")
            }
            var ids: Set<String> = []
            for task in tasks {
                guard (1...100).contains(task.id.utf8.count), ids.insert(task.id).inserted else {
                    throw Problem(reason: "The task id \"\(task.id.prefix(100))\" is empty, too long or used twice.")
                }
                guard members.contains(task.agent) else {
                    throw Problem(
                        reason: "The task \"\(task.id)\" names the unknown agent \"\(task.agent.prefix(100))\". "
                            + "The agents are: \(members.joined(separator: ", ")).")
                }
            }
            for task in tasks {
                guard let unknown = task.dependsOn?.first(where: { !ids.contains($0) && !completed.contains($0) })
                else {
                    continue
                }
                throw Problem(
                    reason:
                        "The task \"\(task.id)\" depends on \"\(unknown.prefix(100))\", which is neither in this plan "
                        + "nor completed.")
            }
            var ordered: [Task] = []
            var rest: [Task] = tasks
            while let index = rest.firstIndex(where: { ids.isDisjoint(with: $0.dependsOn ?? []) }) {
                ids.remove(rest[index].id)
                ordered.append(rest.remove(at: index))
            }
            guard rest.isEmpty else {
                throw Problem(
                    reason: "The dependencies of these tasks have a cycle: \(rest.map(\.id).joined(separator: ", ")).")
            }
            return ordered
        }
    }
}
