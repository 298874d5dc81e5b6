import Metrics
import OrchestraCore
import OrchestraRecords

/// The metrics by which an autoscaler can decide how many workers a pool needs.
struct WorkerMetrics: Sendable {
    private struct AgentMetrics {
        let running: Gauge
        let limit: Gauge
        let queueTime: Timer
    }

    let postponedTasks: Counter
    private let backlog: Gauge
    private let agents: [String: AgentMetrics]

    init(pool: AgentPool, agents: some Sequence<String>) {
        backlog = Gauge(label: "orchestra_agent_backlog_tasks", dimensions: [("pool", pool.name)])
        postponedTasks = Counter(label: "orchestra_agent_postponed_tasks_total", dimensions: [("pool", pool.name)])
        self.agents = agents.reduce(into: [:]) { metrics, agent in
            let dimensions = [("pool", pool.name), ("agent", agent)]
            metrics[agent] = AgentMetrics(
                running: Gauge(label: "orchestra_agent_running_tasks", dimensions: dimensions),
                limit: Gauge(label: "orchestra_agent_concurrency_limit", dimensions: dimensions),
                queueTime: Timer(label: "orchestra_agent_queue_time_seconds", dimensions: dimensions))
        }
    }

    func record(_ board: TaskBoard) {
        backlog.record(board.waitingCount)
        for (name, metrics) in agents {
            metrics.running.record(board.agentStates[name]?.active ?? 0)
            metrics.limit.record(board.agentStates[name]?.limit.current ?? 0)
        }
    }

    /// Records the time from the creation of a task until now.
    func recordStart(of task: AgentTask) {
        agents[task.agent]?.queueTime
            .recordMilliseconds(max(Timestamp.now.duration(since: task.createdAt).wholeMilliseconds, 0))
    }
}
