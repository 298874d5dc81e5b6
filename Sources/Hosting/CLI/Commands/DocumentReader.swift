import Foundation
import OrchestraCore
import OrchestraKnowledge

/// Finds the text and Markdown files under a path, and reads them one at a time.
final class DocumentReader {
    static let extensions = ["md", "markdown", "mdx", "txt", "text", "rst", "adoc"]

    /// The name of the file or the folder in the collection.
    let root: String
    let isFolder: Bool
    /// The files and folders that could not be read. The collection keeps its earlier versions of them.
    private(set) var unreadable: [String] = []
    /// The number of files that have another extension.
    private(set) var ignoredCount = 0
    private var files: [(path: String, name: String)] = []
    private let metadata: [String: String]

    /// Lists the files. Hidden files and links to folders are left out.
    ///
    /// - Parameter name: The name of the file or the folder in the collection. By default, it is the path relative to
    ///   the working directory, or the last component of a path that is outside it.
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the path has no such files.
    init(path: String, name: String?, metadata: [String: String]) throws(OrchestraError) {
        var isDirectory: ObjCBool = false
        guard FileManager.default.fileExists(atPath: path, isDirectory: &isDirectory) else {
            throw OrchestraError(.invalidArgument, "\(path) does not exist.", nextStep: "Name a file or a folder.")
        }
        let url = URL(fileURLWithPath: path).standardizedFileURL
        let inside = FileManager.default.currentDirectoryPath + "/"
        let standard = url.path.hasPrefix(inside) ? String(url.path.dropFirst(inside.count)) : url.lastPathComponent
        root = (name ?? standard).split(separator: "/").joined(separator: "/")
        isFolder = isDirectory.boolValue
        self.metadata = metadata
        if isFolder { list(path, as: root) } else { files = [(path, root)] }
        // An empty folder is more likely a mistake than a request to remove all its documents.
        guard !files.isEmpty else {
            throw OrchestraError(
                .invalidArgument,
                "\(path) has no files that end in .\(DocumentReader.extensions.joined(separator: ", .")).",
                nextStep: "To remove documents, use `knowledge remove`.")
        }
    }

    /// The readable documents. The others are reported when the sequence reaches them.
    var documents: some Sequence<KnowledgeDocument> {
        var remaining = files.makeIterator()
        return AnyIterator { [self] in
            while let file = remaining.next() {
                if let document = read(file.path, as: file.name) { return document }
            }
            return nil
        }
    }

    private func list(_ folder: String, as name: String) {
        guard let entries = try? FileManager.default.contentsOfDirectory(atPath: folder) else {
            return skip(folder, name: name, reason: "The folder cannot be read.")
        }
        for entry in entries.sorted() where !entry.hasPrefix(".") {
            let path = folder.hasSuffix("/") ? folder + entry : "\(folder)/\(entry)"
            let child = name.isEmpty ? entry : "\(name)/\(entry)"
            if (try? FileManager.default.attributesOfItem(atPath: path))?[.type] as? FileAttributeType == .typeDirectory
            {
                list(path, as: child)
            } else if DocumentReader.extensions.contains(URL(fileURLWithPath: entry).pathExtension.lowercased()) {
                files.append((path, child))
            } else {
                ignoredCount += 1
            }
        }
    }

    private func read(_ path: String, as name: String) -> KnowledgeDocument? {
        do {
            let target = URL(fileURLWithPath: path).resolvingSymlinksInPath().path
            let attributes = try FileManager.default.attributesOfItem(atPath: target)
            // Reading a pipe or a device could block forever.
            guard attributes[.type] as? FileAttributeType == .typeRegular,
                (attributes[.size] as? NSNumber)?.intValue ?? 0 <= KnowledgeDocument.maximumSize
            else {
                throw OrchestraError(.tooLarge, "It is not a regular file of at most 16 MiB.")
            }
            let data = try Data(contentsOf: URL(fileURLWithPath: path))
            guard !data.contains(0), let text = String(validating: data, as: UTF8.self) else {
                throw OrchestraError(.invalidArgument, "It is not UTF-8 text.")
            }
            let document = KnowledgeDocument(name: name, text: text, metadata: metadata)
            try document.validate()
            return document
        } catch {
            skip(path, name: name, reason: (error as? OrchestraError)?.message ?? error.localizedDescription)
            return nil
        }
    }

    private func skip(_ path: String, name: String, reason: String) {
        unreadable.append(name)
        Console.printError("warning: Skipped \(path). \(reason)")
    }
}
