import Foundation
import OrchestraAvro
import OrchestraCore
import OrchestraTestSupport
import Testing

/// Runs `Tests/Conformance/avro_oracle.py` with the project's Python environment.
enum Oracle {
    /// The kind of test case to generate with fastavro. The script describes each kind.
    enum Kind: String {
        case plain, evolution, conflict, record, evolved
    }

    /// Generates test cases and returns the tab-separated fields of each case.
    static func cases(_ kind: Kind, seed: Int, count: Int) throws -> [[String]] {
        let schemas = projectRoot.appendingPathComponent("Schemas").path
        let lines = try run([kind.rawValue, "\(seed)", "\(count)", schemas], input: "", count: count)
        return lines.map { $0.split(separator: "\t", omittingEmptySubsequences: false).map(String.init) }
    }

    /// Decodes data with fastavro.
    ///
    /// - Parameter cases: Pairs of a schema and data encoded with it.
    /// - Returns: The decoded values, in the notation of ``AvroValue/rendered``.
    static func decode(_ cases: [(schema: String, data: Bytes)]) throws -> [String] {
        let lines = cases.map { $0.schema + "\t" + $0.data.hexadecimal + "\n" }
        return try run(["decode"], input: lines.joined(), count: cases.count)
    }

    private static func run(_ arguments: [String], input: String, count: Int) throws -> [String] {
        let python = projectRoot.appendingPathComponent(".venv/bin/python").path
        guard FileManager.default.isExecutableFile(atPath: python) else {
            throw TestFailure("\(python) is missing. Run scripts/setup to install fastavro for this test.")
        }
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let folder = temporary.url
        let file = folder.appendingPathComponent("input")
        try Data(input.utf8).write(to: file)
        let process = Process()
        process.executableURL = URL(fileURLWithPath: python)
        process.arguments = [projectRoot.appendingPathComponent("Tests/Conformance/avro_oracle.py").path] + arguments
        process.standardInput = try FileHandle(forReadingFrom: file)
        let output = Pipe()
        process.standardOutput = output
        try process.run()
        let data = try output.fileHandleForReading.readToEnd() ?? Data()
        process.waitUntilExit()
        guard process.terminationStatus == 0 else {
            throw TestFailure("avro_oracle.py \(arguments) exited with status \(process.terminationStatus).")
        }
        let lines = data.split(separator: UInt8(ascii: "\n")).map { String(decoding: $0, as: UTF8.self) }
        guard lines.count == count else {
            throw TestFailure("avro_oracle.py \(arguments) printed \(lines.count) cases, not \(count).")
        }
        return lines
    }
}
