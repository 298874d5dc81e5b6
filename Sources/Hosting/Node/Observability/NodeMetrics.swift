import CoreMetrics
import Foundation
import OrchestraCore

/// The metrics that a node serves at `/metrics`, including the process's resource usage.
package enum NodeMetrics {
    private static let registry = PrometheusRegistry()

    /// Installs the metrics backend. Call this once per process, before any instrument is created.
    package static func start() { MetricsSystem.bootstrap(registry) }

    /// Returns all metrics in the Prometheus text format.
    ///
    /// - Parameters:
    ///   - node: The node's ID.
    ///   - role: The node's role.
    static func text(node: String, role: String) -> String {
        var text = registry.text
        text += "# TYPE orchestra_build_info gauge\n"
        let labels = PrometheusText.labels([("node", node), ("role", role), ("version", orchestraVersion)])
        text += PrometheusText.line("orchestra_build_info", labels: labels, value: "1")
        return text + processText
    }

    /// The process metrics, named as in the Prometheus client libraries. They are available only on Linux.
    private static var processText: String {
        guard let process = try? String(contentsOfFile: "/proc/self/stat", encoding: .utf8),
            let system = try? String(contentsOfFile: "/proc/stat", encoding: .utf8),
            // The process name in parentheses can contain any character.
            let fields = process.split(separator: ")").last?.split(separator: " "), fields.count > 21,
            let bootTime = system.split(separator: "\n").first(where: { $0.hasPrefix("btime ") })
                .flatMap({ Double($0.dropFirst(6)) }),
            let files = try? FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd")
        else { return "" }
        let ticks = Double(sysconf(Int32(_SC_CLK_TCK)))
        let number = { (field: Int) in Double(fields[field]) ?? 0 }
        let figures: [(name: String, kind: String, value: Double)] = [
            ("process_cpu_seconds_total", "counter", (number(11) + number(12)) / ticks),
            ("process_open_fds", "gauge", Double(files.count)),
            ("process_resident_memory_bytes", "gauge", number(21) * Double(sysconf(Int32(_SC_PAGESIZE)))),
            ("process_start_time_seconds", "gauge", bootTime + number(19) / ticks),
        ]
        return figures.map { figure in
            "# TYPE \(figure.name) \(figure.kind)\n"
                + PrometheusText.line(figure.name, labels: "", value: PrometheusText.number(figure.value))
        }.joined()
    }
}
