import OrchestraModels

/// The kernel functions that a model may call, with a lookup by the names that the model writes.
struct ToolCatalog {
    private struct Entry {
        var definition: ToolDefinition
        var plugin: String
        var function: String
    }

    private let entries: [Entry]

    /// Creates a catalog.
    ///
    /// - Parameters:
    ///   - plugins: The kernel's plugins.
    ///   - allowed: The allowed functions as `plugin.function` or `plugin-function`, or `nil` for all functions.
    /// - Throws: ``KernelError`` with `functionNotFound` if one of `allowed` does not exist.
    init(_ plugins: [KernelPlugin], allowed: [String]?) throws(KernelError) {
        let all = plugins.flatMap { plugin in
            plugin.functions.map { function in
                let definition = ToolDefinition(
                    name: "\(plugin.name)-\(function.name)", description: function.description,
                    parameters: function.argumentsSchema)
                return Entry(definition: definition, plugin: plugin.name, function: function.name)
            }
        }
        guard let allowed else {
            entries = all
            return
        }
        var chosen: [Entry] = []
        for name in allowed {
            guard let entry = ToolCatalog.entry(for: name, in: all) else {
                throw KernelError(
                    .functionNotFound, "The settings allow the function \(name), which does not exist.",
                    nextStep: ToolCatalog.list(all))
            }
            chosen.append(entry)
        }
        entries = chosen
    }

    var definitions: [ToolDefinition] { entries.map(\.definition) }

    /// A sentence that lists the available functions.
    var summary: String { ToolCatalog.list(entries) }

    /// Finds the function that a model named.
    ///
    /// An exact match is preferred. Otherwise case and separators are ignored, because models sometimes write `_` or
    /// `.` instead of `-`. An inexact match must be unambiguous.
    func function(named name: String) -> (plugin: String, function: String)? {
        ToolCatalog.entry(for: name, in: entries).map { ($0.plugin, $0.function) }
    }

    private static func entry(for name: String, in entries: [Entry]) -> Entry? {
        if let exact = entries.first(where: { $0.definition.name == name }) { return exact }
        let wanted = comparable(name)
        let fitting = entries.filter { comparable($0.definition.name) == wanted }
        if fitting.count == 1 { return fitting[0] }
        let byFunction = entries.filter { comparable($0.function) == wanted }
        return fitting.isEmpty && byFunction.count == 1 ? byFunction[0] : nil
    }

    private static func comparable(_ name: String) -> String {
        name.lowercased().filter { !"-_. ".contains($0) }
    }

    private static func list(_ entries: [Entry]) -> String {
        entries.isEmpty
            ? "No functions are available."
            : "Available functions: \(entries.map(\.definition.name).joined(separator: ", "))."
    }
}
