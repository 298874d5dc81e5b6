import Foundation
import OrchestraCore
import OrchestraNode

/// Prints the cluster's lifecycle events to the console.
///
/// With `--json`, standard output receives exactly one line, when the cluster is ready. All other output goes to
/// standard error.
struct ConsoleReporter: ClusterReporter {
    let printsJSON: Bool
    /// A description of the selected model and the reason for selecting it.
    let model: String
    let banner: StartupBanner

    func begin(dataDirectory: String) {
        printLine("Orchestra \(orchestraVersion), data in \(dataDirectory). Starting:")
    }

    func end() { printLine("Stopped.") }

    func report(_ notice: Supervisor.Notice, _ report: ClusterReport) {
        switch notice {
        case .ready(let name, let time):
            let process = report.pid.map { "pid \($0)" } ?? ""
            printLine("  \(pad(name, 12)) \(pad(process, 12)) \(pad(time.secondsText, 8)) \(report.address)")
        case .clusterReady(let time):
            clusterReady(report.state, after: time)
        case .slowToStart(let name, let waiting):
            printLine("  \(name) is not ready after \(waiting.secondsText). Last log line:")
            printLine("    " + (report.lastLines.last ?? "(none)"))
        case .died(let name, let exit, let delay, let restarts):
            died(name, exit: exit, restartIn: delay, restarts: restarts, report: report)
        case .recovered(let name, let time):
            let process = report.pid.map { "pid \($0)" } ?? ""
            printLine("  \(pad(name, 12)) \(pad(process, 12)) \(pad(time.secondsText, 8)) ready again")
        case .stopping(let name):
            printLine("  stopping \(name)")
        case .stopped(let name, let exit):
            if exit != .code(0), exit != .signal(SIGTERM) {
                printLine("  \(name) \(exit) while stopping; see \(report.logPath ?? "its log")")
            }
        case .killing(let name, .gracePeriodExpired):
            printLine("  \(name) did not stop in time. Killing it.")
        case .killing(let name, .secondRequest):
            printLine("  killing \(name)")
        }
    }

    func warn(_ message: String) { Console.printError("warning: \(message)") }

    private func died(
        _ name: String, exit: ProcessExit, restartIn delay: Duration, restarts: Int, report: ClusterReport
    ) {
        printLine("! \(name) \(exit). Restarting in \(delay.secondsText) (restart \(restarts)).")
        if let reason = report.reason {
            printLine("    \(reason)")
        } else if !report.lastLines.isEmpty {
            printLine("  Last log lines (\(report.logPath ?? "")):")
            for line in report.lastLines { printLine("    \(line)") }
        }
    }

    private func clusterReady(_ state: ClusterState, after time: Duration) {
        guard !printsJSON else {
            let line = (try? state.json()).map { String(decoding: $0, as: UTF8.self) } ?? "{\"ready\":true}"
            return Console.print(line)
        }
        let gateway = state.gateways.first ?? ""
        let directory = state.dataDirectory == ".orchestra" ? "" : " --data-dir \(state.dataDirectory.shellQuoted)"
        var lines = ["", "Ready after \(time.secondsText).", ""]
        if !gateway.isEmpty { lines.append("  web UI    \(gateway)") }
        for gateway in state.gateways { lines.append("  gateway   \(gateway)") }
        lines += [
            "  kafka     \(state.kafka)", "  registry  \(state.registry)",
            "  model     \(model)", "  logs      \(state.dataDirectory)/logs",
        ]
        if !gateway.isEmpty {
            lines.append(
                "  metrics   \(gateway)/metrics (other nodes are listed in \(state.dataDirectory)/cluster.json)")
            lines += banner.lines(directory: directory, gateway: gateway)
        }
        lines += ["", "Press Ctrl-C to stop the cluster. Its data is kept in \(state.dataDirectory)."]
        Console.print(lines.joined(separator: "\n"))
    }

    private func printLine(_ line: String) {
        if printsJSON { Console.printError(line) } else { Console.print(line) }
    }

    private func pad(_ text: String, _ length: Int) -> String {
        text.count >= length ? text : text + String(repeating: " ", count: length - text.count)
    }
}
