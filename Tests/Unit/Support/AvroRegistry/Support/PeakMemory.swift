import Foundation

/// Measures peak memory use. This works only on Linux, where the kernel reports it.
enum PeakMemory {
    /// Returns how much the peak resident memory grew while `body` ran, in bytes, or `nil` if it cannot be measured.
    static func growth(during body: () throws -> Void) throws -> Int? {
        // Reset the high-water mark to the current resident size. See proc_pid_clear_refs(5).
        guard (try? Data("5".utf8).write(to: URL(fileURLWithPath: "/proc/self/clear_refs"))) != nil,
            let before = highWaterMark()
        else {
            try body()
            return nil
        }
        try body()
        return highWaterMark().map { $0 - before }
    }

    private static func highWaterMark() -> Int? {
        guard let status = try? String(contentsOfFile: "/proc/self/status", encoding: .utf8),
            let line = status.split(separator: "\n").first(where: { $0.hasPrefix("VmHWM:") })
        else { return nil }
        return line.split(separator: " ").dropFirst().first.flatMap { Int($0) }.map { $0 * 1024 }
    }
}
