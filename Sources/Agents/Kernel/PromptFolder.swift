#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// Loads prompts from folders with the layout `Plugin/Function/skprompt.txt`. Each prompt can have a `config.json` in
/// the same folder.
package enum PromptFolder {
    /// The maximum size of a prompt or configuration file, in bytes: 1 MiB.
    package static let maximumFileSize = 1 << 20

    /// Loads every plugin in a folder.
    ///
    /// - Parameter directory: The folder that contains one subfolder per plugin. Hidden entries and files are skipped.
    /// - Returns: The plugins, sorted by name.
    /// - Throws: ``KernelError`` with `badPromptFolder` if the name is invalid or the folder cannot be loaded. The
    ///   message names the file or folder and the problem.
    package static func plugins(in directory: String) throws(KernelError) -> [KernelPlugin] {
        var plugins: [KernelPlugin] = []
        for name in try folders(in: directory) {
            plugins.append(try plugin(at: "\(directory)/\(name)", named: name))
        }
        guard !plugins.isEmpty else {
            throw KernelError(
                .badPromptFolder, "\(directory): The folder contains no plugins.",
                nextStep: "Add a prompt at Plugin/Function/skprompt.txt.")
        }
        return plugins
    }

    /// Loads one plugin.
    ///
    /// - Parameters:
    ///   - directory: The folder that contains one subfolder per function.
    ///   - name: The plugin's name.
    /// - Throws: ``KernelError`` with `badPromptFolder` if the name is invalid or the folder cannot be loaded.
    package static func plugin(at directory: String, named name: String) throws(KernelError) -> KernelPlugin {
        try checkName(name, of: directory)
        var functions: [KernelFunction] = []
        for function in try folders(in: directory) {
            functions.append(try self.function(at: "\(directory)/\(function)", named: function))
        }
        guard !functions.isEmpty else {
            throw KernelError(
                .badPromptFolder, "\(directory): The plugin's folder contains no functions.",
                nextStep: "Add a prompt at Function/skprompt.txt.")
        }
        return try KernelPlugin(name, functions: functions)
    }

    /// Loads one function.
    ///
    /// - Parameters:
    ///   - directory: The folder that contains `skprompt.txt` and, optionally, `config.json`.
    ///   - name: The function's name, unless `config.json` specifies another.
    /// - Throws: ``KernelError`` with `badPromptFolder` if the name is invalid or the folder cannot be loaded.
    package static func function(at directory: String, named name: String) throws(KernelError) -> KernelFunction {
        try checkName(name, of: directory)
        let file = "\(directory)/config.json"
        let configuration =
            try read(file).map { text throws(KernelError) in try PromptConfiguration(parsing: text, file: file) }
        let promptFile = "\(directory)/skprompt.txt"
        guard let template = try read(promptFile) ?? configuration?.template else {
            throw KernelError(
                .badPromptFolder, "\(promptFile) is missing.",
                nextStep: "Create the file, or set the key \"template\" in config.json.")
        }
        return try function(named: name, template: template, configuration: configuration, file: promptFile)
    }

    static func function(
        named name: String, template: String, configuration: PromptConfiguration?, file: String
    ) throws(KernelError) -> KernelFunction {
        let configuration = configuration ?? PromptConfiguration()
        do {
            let prompt = try PromptFunction(template: template, configuration: configuration)
            return KernelFunction(configuration.name ?? name, prompt: prompt)
        } catch {
            throw KernelError(
                .badPromptFolder, "\(file): \(error.message)", nextStep: error.nextStep, cause: error)
        }
    }

    private static func checkName(_ name: String, of directory: String) throws(KernelError) {
        guard name.isTemplateName else {
            throw KernelError(
                .badPromptFolder, "\(directory): The folder's name is not a valid plugin or function name.",
                nextStep: "Use one or more of A-Z a-z 0-9 _.")
        }
    }

    /// The names of the visible folders in a folder, sorted.
    private static func folders(in directory: String) throws(KernelError) -> [String] {
        let names: [String]
        do {
            names = try FileManager.default.contentsOfDirectory(atPath: directory)
        } catch {
            throw KernelError(
                .badPromptFolder, "\(directory): The folder cannot be read.", nextStep: "Specify an existing folder.",
                cause: error)
        }
        return names.sorted().filter { name in
            var isDirectory = false
            let exists = FileManager.default.fileExists(atPath: "\(directory)/\(name)", isDirectory: &isDirectory)
            return exists && isDirectory && !name.hasPrefix(".")
        }
    }

    /// Returns the text of a file, or `nil` if the file does not exist.
    private static func read(_ file: String) throws(KernelError) -> String? {
        guard FileManager.default.fileExists(atPath: file) else { return nil }
        let bytes: Data
        do {
            let size = try FileManager.default.attributesOfItem(atPath: file)[.size] as? UInt64 ?? 0
            guard size <= UInt64(maximumFileSize) else {
                throw KernelError(
                    .badPromptFolder, "\(file): The file has \(size) bytes, but the limit is \(maximumFileSize).")
            }
            bytes = try Data(contentsOf: URL(filePath: file))
        } catch let error as KernelError {
            throw error
        } catch {
            throw KernelError(.badPromptFolder, "\(file): The file cannot be read: \(error)", cause: error)
        }
        guard let text = String(validating: bytes, as: UTF8.self) else {
            throw KernelError(.badPromptFolder, "\(file): The file is not valid UTF-8.", nextStep: "Save it as UTF-8.")
        }
        return text.hasPrefix("\u{FEFF}") ? String(text.dropFirst()) : text
    }
}
