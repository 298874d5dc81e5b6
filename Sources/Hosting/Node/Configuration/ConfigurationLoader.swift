import Foundation
import OrchestraCore

/// Loads and merges the configuration from flags, environment variables and a file.
package struct ConfigurationLoader {
    /// The file that is read if none is specified. It does not have to exist.
    static let defaultFile = "orchestra.json"

    var flags: [ConfigurationFlag] = []
    /// The file from `--config`, which must exist. If `nil`, the loader uses `ORCHESTRA_CONFIG`, or ``defaultFile`` in
    /// the working directory.
    var file: String?
    var environment: [String: String] = ProcessInfo.processInfo.environment
    var workingDirectory = FileManager.default.currentDirectoryPath

    package init(
        flags: [ConfigurationFlag] = [], file: String? = nil,
        environment: [String: String] = ProcessInfo.processInfo.environment,
        workingDirectory: String = FileManager.default.currentDirectoryPath
    ) {
        self.flags = flags
        self.file = file
        self.environment = environment
        self.workingDirectory = workingDirectory
    }

    /// Reads and validates all sources.
    ///
    /// - Throws: ``ConfigurationProblems`` with every problem that was found.
    package func load() throws(ConfigurationProblems) -> ResolvedConfiguration {
        var layers = [ConfigurationLayer(flags: flags), ConfigurationLayer(environment: environment)]
        let path = try readFile(into: &layers)
        let configuration = try ResolvedConfiguration(layers: layers, filePath: path)
        configuration.registerSecrets(environment: environment)
        return configuration
    }

    private func readFile(into layers: inout [ConfigurationLayer]) throws(ConfigurationProblems) -> String? {
        let named = file ?? environment[ConfigurationLayer.fileVariable]
        let path = named ?? Self.defaultFile
        let url = URL(fileURLWithPath: path, relativeTo: URL(fileURLWithPath: workingDirectory, isDirectory: true))
        guard named != nil || FileManager.default.fileExists(atPath: url.path) else { return nil }
        do {
            layers.append(try ConfigurationLayer(file: path, json: Data(contentsOf: url)))
        } catch let error as OrchestraError {
            throw ConfigurationProblems(messages: [error.message + " " + (error.nextStep ?? "")])
        } catch {
            let source =
                file != nil ? "--config" : named != nil ? ConfigurationLayer.fileVariable : "the working directory"
            throw ConfigurationProblems(
                messages: ["Cannot read \(path) (from \(source)): \(error.reason). Specify a JSON file."])
        }
        return path
    }
}
