import Crypto
import Foundation
import OrchestraAvroRegistry
import OrchestraCompression
package import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraWorkflows

/// The metadata of a backup, which is everything except its records and blobs.
package struct BackupSummary: Codable, Sendable {
    /// The newest ``CompatibilityVersion`` that has written to the cluster or the backup.
    var version = CompatibilityVersion.current
    /// The time of the snapshot.
    package var takenAt: Timestamp
    package var partitionCount: Int32
    /// The topics that have records in the backup, or that grains consume.
    var topics: [String] = []
    /// The schemas, with subjects that have no cluster prefix.
    var schemas: [RegisteredSchema] = []
    package var recordCount = 0
    package var blobCount = 0
}

/// One item of a backup file.
enum BackupEntry {
    case record(ProducerRecord)
    case blob(key: String, contents: Bytes)
    /// The last entry.
    case summary(BackupSummary)
}

/// The layout of a backup file.
///
/// The file starts with ``magic``, followed by blocks. A block has its original and its compressed size, and the
/// LZ4-compressed entries. An empty block and the SHA-256 digest of all earlier bytes end the file. An entry is a kind
/// and a list of fields, each with its length. Numbers are big-endian 32-bit integers, and a length of -1 means null.
private enum BackupFormat {
    static let magic = Bytes("Orchestra backup 1\n".utf8)
    static let blockSize = 1 << 20
    /// A block can exceed ``blockSize`` by one entry, and the largest entries are blobs.
    static let maximumBlockSize = 512 << 20

    static func bytes(of number: Int) -> Bytes { withUnsafeBytes(of: Int32(number).bigEndian) { Bytes($0) } }
    static func number(in bytes: Bytes) -> Int { Int(bytes.reduce(Int32(0)) { $0 << 8 | Int32($1) }) }
}

/// Writes a backup file. The file gets its name only when it is complete.
final class BackupWriter {
    private let path: String
    private let file: FileHandle
    private var digest = SHA256()
    private var block: Bytes = []
    /// The number of bytes that have been written to the file.
    private(set) var size = 0

    private let temporaryPath: String

    init(path: String) throws {
        guard !FileManager.default.fileExists(atPath: path) else {
            throw OrchestraError(.conflict, "\(path) already exists.", nextStep: "Choose another file name.")
        }
        // The file contains all of the cluster's data.
        temporaryPath = "\(path).\(Hexadecimal.random(byteCount: 4)).partial"
        let descriptor = open(temporaryPath, O_WRONLY | O_CREAT | O_EXCL, 0o600)
        guard descriptor >= 0 else {
            throw OrchestraError(.invalidArgument, "Cannot create \(path): \(String(cString: strerror(errno))).")
        }
        self.path = path
        file = FileHandle(fileDescriptor: descriptor, closeOnDealloc: true)
        try write(BackupFormat.magic)
    }

    deinit { unlink(temporaryPath) }

    func add(_ entry: BackupEntry) throws {
        let (kind, fields): (UInt8, [Bytes?]) =
            switch entry {
            case .record(let record):
                (
                    0,
                    [Bytes(record.topic.utf8), BackupFormat.bytes(of: Int(record.partition)), record.key, record.value]
                        + record.headers.flatMap { [Bytes($0.name.utf8), $0.value] }
                )
            case .blob(let key, let contents): (1, [Bytes(key.utf8), contents])
            case .summary(let summary): (2, [try MessageCoding.encode(summary)])
            }
        block.append(kind)
        block += BackupFormat.bytes(of: fields.count)
        for field in fields {
            block += BackupFormat.bytes(of: field?.count ?? -1)
            block += field ?? []
        }
        if block.count >= BackupFormat.blockSize { try flush() }
    }

    func finish(with summary: BackupSummary) throws {
        try add(.summary(summary))
        try writeEnd()
        try file.synchronize()
        do {
            try FileManager.default.moveItem(atPath: temporaryPath, toPath: path)
        } catch {
            throw OrchestraError(
                .conflict, "Cannot create \(path): \(error.localizedDescription)", nextStep: "Choose another file name."
            )
        }
    }

    /// Ends the file without giving it its name, and returns a reader. The file's contents last as long as that reader.
    func readBack() throws -> BackupReader {
        try writeEnd()
        defer { unlink(temporaryPath) }
        return try BackupReader(path: temporaryPath)
    }

    private func writeEnd() throws {
        try flush()
        try write(BackupFormat.bytes(of: 0) + BackupFormat.bytes(of: 0))
        try write(Bytes(digest.finalize()))
    }

    private func flush() throws {
        guard !block.isEmpty else { return }
        let compressed = LZ4.compress(block)
        try write(BackupFormat.bytes(of: block.count) + BackupFormat.bytes(of: compressed.count))
        try write(compressed)
        block = []
    }

    private func write(_ bytes: Bytes) throws {
        bytes.withUnsafeBytes { digest.update(bufferPointer: $0) }
        do {
            try file.write(contentsOf: bytes)
        } catch {
            throw OrchestraError(
                .unavailable, "Cannot write \(path): \(error.localizedDescription)",
                nextStep: "Check the free disk space.")
        }
        size += bytes.count
    }
}

/// Reads a backup file, one block at a time.
final class BackupReader {
    private let path: String
    private let file: FileHandle
    private var digest = SHA256()
    /// The size of the file, and the number of bytes that have been read.
    let size: Int
    private(set) var position = 0

    init(path: String) throws {
        guard let file = FileHandle(forReadingAtPath: path), let size = try? file.seekToEnd() else {
            throw OrchestraError(
                .invalidArgument, "Cannot read \(path).",
                nextStep: "Check the path and the permissions of the backup file.")
        }
        try file.seek(toOffset: 0)
        self.path = path
        self.file = file
        self.size = Int(size)
        guard (try? read(BackupFormat.magic.count)) == BackupFormat.magic else {
            throw OrchestraError(.invalidArgument, "\(path) is not a backup that this version of Orchestra can read.")
        }
    }

    /// Reads a whole file, and checks its digest, the keys of its blobs and the topics of its records.
    static func verify(path: String) throws -> BackupSummary {
        let reader = try BackupReader(path: path)
        var summary: BackupSummary?
        var topics: Set<String> = []
        while let entries = try reader.nextBlock() {
            for case .record(let record) in entries { topics.insert(record.topic) }
            if case .summary(let last)? = entries.last { summary = last }
        }
        // A restore checks that the listed topics are empty, so it must not write to any others.
        guard let summary, topics.isSubset(of: summary.topics + [Topics.state]) else { throw reader.damaged }
        return summary
    }

    /// Returns the entries of the next block, or `nil` at the end of an intact file.
    func nextBlock() throws -> [BackupEntry]? {
        let original = BackupFormat.number(in: try read(4))
        let compressed = BackupFormat.number(in: try read(4))
        guard original != 0 else {
            let expected = Bytes(digest.finalize())
            guard try read(expected.count) == expected, position == size else { throw damaged }
            return nil
        }
        guard (1...BackupFormat.maximumBlockSize).contains(original),
            var block = try? LZ4.decompress(read(compressed), size: original)
        else { throw damaged }
        func take(_ count: Int) throws -> Bytes {
            guard (0...block.count).contains(count) else { throw damaged }
            defer { block = block.dropFirst(count) }
            return block.prefix(count)
        }
        var entries: [BackupEntry] = []
        while let kind = block.popFirst() {
            var fields: [Bytes?] = []
            for _ in 0..<max(BackupFormat.number(in: try take(4)), 0) {
                let length = BackupFormat.number(in: try take(4))
                fields.append(length == -1 ? nil : try take(length))
            }
            entries.append(try entry(kind, fields))
        }
        return entries
    }

    private func entry(_ kind: UInt8, _ fields: [Bytes?]) throws -> BackupEntry {
        func text(_ index: Int) -> String { String(decoding: fields[index] ?? [], as: UTF8.self) }
        switch (kind, fields.count) {
        case (0, 4...) where fields.count.isMultiple(of: 2):
            let headers = stride(from: 4, to: fields.count, by: 2).map {
                RecordHeader(name: text($0), value: fields[$0 + 1])
            }
            return .record(
                ProducerRecord(
                    topic: text(0), partition: Int32(BackupFormat.number(in: fields[1] ?? [])), key: fields[2],
                    value: fields[3],
                    headers: headers))
        case (1, 2) where ObjectKey.namesBlob(text(0)): return .blob(key: text(0), contents: fields[1] ?? [])
        case (2, 1):
            guard let summary = try? MessageCoding.decode(BackupSummary.self, from: fields[0] ?? []) else {
                throw damaged
            }
            return .summary(summary)
        default: throw damaged
        }
    }

    private func read(_ count: Int) throws -> Bytes {
        guard (0...size - position).contains(count), let data = try file.read(upToCount: count), data.count == count
        else {
            throw damaged
        }
        position += count
        digest.update(data: data)
        return Array(data)[...]
    }

    private var damaged: OrchestraError {
        OrchestraError(
            .invalidArgument, "The backup \(path) is damaged or incomplete.",
            nextStep: "Use another copy or an earlier backup.")
    }
}
