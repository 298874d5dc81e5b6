import Foundation

/// Shows the progress of a long operation on standard error. A terminal gets a bar, and a log gets up to ten lines.
struct ProgressBar {
    private static let width = 30

    private let isTerminal = isatty(STDERR_FILENO) == 1
    private var loggedTenths = 0

    mutating func show(_ completed: Int, of total: Int, _ unit: String) {
        let fraction = min(Double(completed) / Double(max(total, 1)), 1)
        let counts = "\(completed) of \(total) \(unit)"
        if isTerminal {
            let filled = Int(fraction * Double(ProgressBar.width))
            let bar = String(repeating: "█", count: filled) + String(repeating: "░", count: ProgressBar.width - filled)
            Console.replaceLine(with: "\(bar) \(counts)")
        } else if Int(fraction * 10) > loggedTenths {
            loggedTenths = Int(fraction * 10)
            Console.printError(counts)
        }
    }

    /// Removes the bar, so that other text can be printed.
    func clear() { if isTerminal { Console.replaceLine(with: "") } }
}
