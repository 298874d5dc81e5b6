import ArgumentParser
import OrchestraCore
import OrchestraGrains
import OrchestraKnowledge
import OrchestraModels
import OrchestraNode
import OrchestraWorkflows

/// `orchestra knowledge`: the collections of documents that agents search.
struct KnowledgeCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "knowledge", abstract: "Add documents for agents to search, and manage them.",
        subcommands: [Add.self, Search.self, List.self, Reindex.self, Remove.self, Delete.self])

    struct Options: ParsableArguments {
        @Argument(help: ArgumentHelp("The collection's name.", valueName: "name"))
        var name: String

        @Option(help: ArgumentHelp("The tenant that owns the collection. The default is none.", valueName: "name"))
        var tenant: String?

        @OptionGroup var cluster: SiloOptions

        func collection() async throws -> KnowledgeCollection {
            try await cluster.client().knowledge(name, tenant: tenant)
        }
    }

    struct CostOptions: ParsableArguments {
        @Option(
            help: ArgumentHelp("The most that the embeddings may cost. It needs agent.prices.", valueName: "amount"))
        var maxCost: Double?

        func validate() throws {
            if let maxCost, !(maxCost > 0 && maxCost < 1e9) {
                throw ValidationError("--max-cost must be an amount such as 2.50.")
            }
        }

        var budget: Budget? {
            maxCost.map { Budget(name: "knowledge-\(Hexadecimal.random(byteCount: 6))", limit: .units($0)) }
        }
    }

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Add a file or a folder to a collection.",
            discussion: """
                Run the command again to update the collection. It skips unchanged files, and removes the files that
                were deleted from the folder. The cluster continues the work if you interrupt the command.

                  \(commandName) knowledge add runbooks docs/runbooks --metadata team=payments
                """)

        @OptionGroup var options: Options

        @Argument(help: ArgumentHelp("A text or Markdown file, or a folder of them.", valueName: "path"))
        var path: String

        @Option(
            name: .customLong("as"),
            help: ArgumentHelp("The name of the file or folder in citations.", valueName: "name"))
        var root: String?

        @Option(help: ArgumentHelp("A value that searches can filter by. May be repeated.", valueName: "key=value"))
        var metadata: [String] = []

        @OptionGroup var cost: CostOptions

        func run() async throws {
            let reader = try DocumentReader(path: path, name: root, metadata: pairs(metadata, flag: "--metadata"))
            let update = try await options.collection().add(
                reader.documents, replacingFolder: reader.isFolder ? reader.root : nil, keeping: reader.unreadable,
                budget: cost.budget)
            let report = try await follow(update)
            let ignored = reader.ignoredCount == 0 ? "" : " Ignored \(reader.ignoredCount) with another extension."
            Console.print(
                "Files: \(report.indexed) indexed, \(report.unchanged) unchanged, \(report.removed) removed, "
                    + "\(reader.unreadable.count) skipped.\(ignored) \(report.work)")
            guard report.removed > 0 else { return }
            Console.printError(
                "The removed documents were in the collection's folder \"\(reader.root)\", but are not in \(path). "
                    + "To keep two folders with the same name apart, name them with --as.")
        }
    }

    struct Search: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Show the passages that an agent would find.",
            discussion: """
                Each passage is preceded by its citation.

                  \(commandName) knowledge search runbooks "restart the database" --filter team=payments
                """)

        @OptionGroup var options: Options

        @Argument(help: ArgumentHelp("A question or some words.", valueName: "query"))
        var query: String

        @Option(
            help: ArgumentHelp("A metadata value that documents must have. May be repeated.", valueName: "key=value"))
        var filter: [String] = []

        @Option(help: "The maximum number of passages, from 1 to 50.")
        var limit = 5

        @Option(help: "The ranking: keyword, vector or hybrid.")
        var mode = SearchMode.vector.rawValue

        func run() async throws {
            guard let mode = SearchMode(rawValue: mode) else {
                throw ValidationError("--mode must be keyword, vector or hybrid.")
            }
            let passages = try await options.collection().search(
                query, filter: pairs(filter, flag: "--filter"), limit: limit, mode: mode)
            if passages.isEmpty { Console.printError("No passage matches.") }
            for passage in passages {
                Console.print("\(passage.citation.marker) \(passage.citation.title ?? "")")
                Console.print("    " + passage.text.replacing("\n", with: "\n    ") + "\n")
            }
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "List the collections.",
            discussion: """
                The table shows the size, the embedding model and the store of each collection.

                  \(commandName) knowledge list --tenant acme
                """)

        @Option(help: ArgumentHelp("The tenant whose collections to list. The default is none.", valueName: "name"))
        var tenant: String?

        @OptionGroup var cluster: SiloOptions

        func run() async throws {
            let rows = try await cluster.client().knowledgeCollections(tenant: tenant).map { info in
                [
                    info.name, "\(info.documentCount)", "\(info.chunkCount)", info.model ?? "none (keywords only)",
                    info.store,
                ]
            }
            guard !rows.isEmpty else {
                return Console.printError(
                    "There are no collections. Create one with `\(programName) knowledge add NAME PATH`.")
            }
            TextTable(header: ["NAME", "DOCUMENTS", "CHUNKS", "MODEL", "STORE"], rows: rows).lines.forEach(
                Console.print)
        }
    }

    struct Reindex: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Embed a collection again with the current model.",
            discussion: """
                Run this command after you change the embedding model. It does not need the original files.

                  \(commandName) knowledge reindex runbooks --max-cost 2.50
                """)

        @OptionGroup var options: Options
        @OptionGroup var cost: CostOptions

        func run() async throws {
            let report = try await follow(options.collection().reindex(budget: cost.budget))
            Console.print("Files: \(report.indexed) indexed. \(report.work)")
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Remove documents from a collection.",
            discussion: """
                A folder stands for all documents in it.

                  \(commandName) knowledge remove runbooks runbooks/archive
                """)

        @OptionGroup var options: Options

        @Argument(help: ArgumentHelp("A document or a folder, as citations name it.", valueName: "path"))
        var paths: [String]

        func run() async throws {
            let count = try await follow(options.collection().remove(paths)).removed
            guard count > 0 else {
                throw OrchestraError(
                    .notFound, "No document or folder in the collection has that name.",
                    nextStep: "Use a name from the citations of `\(programName) knowledge search`.")
            }
            Console.print("Files: \(count) removed.")
        }
    }

    struct Delete: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Delete a collection and all its documents.",
            discussion: """
                The original files are not changed.

                  \(commandName) knowledge delete runbooks
                """)

        @OptionGroup var options: Options

        func run() async throws {
            _ = try await follow(options.collection().delete())
            Console.print("Deleted the collection \(options.name).")
        }
    }

    static func pairs(_ assignments: [String], flag: String) throws -> [String: String] {
        try assignments.reduce(into: [:]) { values, assignment in
            let parts = assignment.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(
                String.init)
            guard parts.count == 2, !parts[0].isEmpty else {
                throw ValidationError("\(flag) \(assignment) is invalid. Use key=value.")
            }
            guard values.updateValue(parts[1], forKey: parts[0]) == nil else {
                throw ValidationError("\(flag) has the key \(parts[0]) twice. Give each key one value.")
            }
        }
    }

    /// Shows an update's progress and its delays, and returns its result.
    private static func follow(_ update: WorkflowHandle<KnowledgeUpdate>) async throws -> KnowledgeUpdate.Report {
        var bar: ProgressBar = ProgressBar()
        var reported: Set<String> = []
        defer { bar.clear() }
        Console.printError("Started the workflow \(update.id).")
        return try await retryingOutages {
            for try await snapshot in update.changes {
                if !snapshot.isFinished, let reason = snapshot.error, reported.insert(reason).inserted {
                    bar.clear()
                    Console.printError(reason)
                }
                guard let progress = try await update.query("progress", as: KnowledgeUpdate.Progress.self) else {
                    continue
                }
                bar.show(progress.completed, of: progress.total, progress.unit)
            }
            return try await update.result()
        }
    }
}

extension KnowledgeUpdate.Report {
    fileprivate var work: String {
        "Chunks written: \(chunks)." + (usage.map { " Tokens: \($0.inputTokens)." } ?? "")
            + (usage?.cost.map { " Cost: \($0)." } ?? "")
    }
}
