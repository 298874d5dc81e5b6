import Foundation
import OrchestraCore
import Synchronization

/// The log file of one child process. The file is rotated by size, and the last lines are kept in memory for crash
/// reports.
///
/// The child's output is handled as raw bytes, so no output can crash the supervisor. If the disk is full, log lines
/// are lost, but the supervisor continues.
final class ChildLog: Sendable {
    let path: String
    private let state: Mutex<State>

    private struct State {
        var file: Int32
        var size: Int
        /// The most recent lines, oldest first.
        var lastLines: [String] = []
        var line: [UInt8] = []
        var crash = CrashReader()
    }

    private static let keptLines = 20
    private static let longestKeptLine = 2000
    private let maximumSize: Int
    private let keptFiles: Int

    /// Opens the log file for appending.
    ///
    /// - Parameters:
    ///   - path: The path of the current file. Rotated files have the suffixes `.1`, `.2` and so on.
    ///   - maximumSize: The size in bytes after which the file is rotated at the next line break.
    ///   - keptFiles: The number of rotated files to keep.
    init(path: String, maximumSize: Int = 8 << 20, keptFiles: Int = 3) throws(OrchestraError) {
        self.path = path
        self.maximumSize = maximumSize
        self.keptFiles = keptFiles
        let file = Self.open(path)
        guard file >= 0 else {
            throw OrchestraError(
                .unavailable, "Cannot write the log file \(path): \(String(cString: strerror(errno))).",
                nextStep: "Make the file writable, or choose another directory with --data-dir.")
        }
        state = Mutex(State(file: file, size: Int(lseek(file, 0, SEEK_END))))
    }

    deinit {
        state.withLock { _ = close($0.file) }
    }

    /// Returns the last complete lines, oldest first. After a crash, returns the error and its source locations
    /// instead.
    func lastLines(_ count: Int) -> [String] {
        state.withLock { Array(($0.crash.lines.isEmpty ? $0.lastLines : $0.crash.lines).suffix(count)) }
    }

    func append(_ bytes: some Collection<UInt8>) {
        state.withLock { state in
            for byte in bytes {
                guard byte == UInt8(ascii: "\n") else {
                    if state.line.count < Self.longestKeptLine { state.line.append(byte) }
                    continue
                }
                Self.keepLine(&state)
            }
            let bytes = Array(bytes)
            _ = write(state.file, bytes, bytes.count)
            state.size += bytes.count
            if state.size >= maximumSize, bytes.last == UInt8(ascii: "\n") { rotate(&state) }
        }
    }

    /// Completes an unterminated last line after the child has exited.
    func finishLine() {
        state.withLock { state in
            defer { state.crash.isOver = true }
            guard !state.line.isEmpty else { return }
            Self.keepLine(&state)
            _ = write(state.file, "\n", 1)
        }
    }

    private static func keepLine(_ state: inout State) {
        let line = String(decoding: state.line, as: UTF8.self)
        state.crash.read(line)
        state.lastLines.append(line)
        state.line.removeAll(keepingCapacity: true)
        if state.lastLines.count > keptLines { state.lastLines.removeFirst() }
    }

    private static func open(_ path: String) -> Int32 {
        Foundation.open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
    }

    private func rotate(_ state: inout State) {
        for number in stride(from: keptFiles, to: 1, by: -1) {
            rename("\(path).\(number - 1)", "\(path).\(number)")
        }
        rename(path, "\(path).1")
        let file = Self.open(path)
        guard file >= 0 else { return }
        close(state.file)
        state.file = file
        state.size = 0
    }
}

/// Extracts the error message and the source locations from a Swift crash report. The rest of the report consists of
/// hundreds of lines about all threads and libraries.
struct CrashReader {
    private(set) var lines: [String] = []
    /// Whether the process has exited, so that the next line belongs to a new process.
    var isOver = false
    private var isInCrashedThread = false
    private static let keptLines = 4

    mutating func read(_ line: String) {
        if isOver { self = CrashReader() }
        if line.contains("Fatal error: ") {
            lines = [line]
        } else if line.hasPrefix("Thread ") {
            isInCrashedThread = line.hasSuffix(" crashed:")
        } else if isInCrashedThread, lines.count < Self.keptLines {
            // `1 [ra] 0x0000… Counter.add(_:) + 148 in counter at /src/Counter.swift:19:27`
            let hasSource = line.contains(" at /") && !line.contains("<compiler-generated>")
            guard hasSource || line.contains("Swift runtime failure: "), let address = line.range(of: "0x") else {
                return
            }
            lines.append(String(line[address.lowerBound...].drop { $0 != " " }.dropFirst()))
        }
    }
}
