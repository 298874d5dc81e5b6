import Foundation
package import OrchestraCore

extension SchemaGenerator {
    /// Reads every `.avsc` file in a folder and its subfolders.
    ///
    /// - Parameters:
    ///   - folder: The schema folder.
    ///   - name: The first component of each returned path. The default is `Schemas`.
    /// - Throws: ``OrchestraError`` with the code `notFound` if the folder or one of its files cannot be read, or if
    ///   the folder contains no schemas.
    package static func schemaFiles(in folder: String, named name: String = "Schemas") throws(OrchestraError)
        -> [SchemaFile]
    {
        var files: [SchemaFile] = []
        for path in try list(folder, recursive: true).sorted() where path.hasSuffix(".avsc") {
            files.append(SchemaFile(path: "\(name)/\(path)", text: try read("\(folder)/\(path)")))
        }
        guard !files.isEmpty else {
            throw OrchestraError(
                .notFound, "The folder \(folder) contains no .avsc files.",
                nextStep: "Specify the folder that contains the schemas.")
        }
        return files
    }

    /// Writes the Swift files for all schemas, and removes generated files whose schemas no longer exist.
    ///
    /// - Returns: The names of the files that were written or removed. The array is empty if all files were up to date.
    /// - Throws: ``OrchestraError`` if a schema is invalid, or if a folder cannot be read or written.
    package static func generate(
        schemas: String, into output: String, importing module: String = "OrchestraAvro"
    ) throws(OrchestraError) -> [String] {
        let files = try schemaFiles(in: schemas)
        let generated = try generate(files, importing: module)
        do {
            try FileManager.default.createDirectory(atPath: output, withIntermediateDirectories: true)
        } catch {
            throw OrchestraError(.unavailable, "Could not create the folder \(output).", cause: error)
        }
        let differences = try check(files, against: try swiftFiles(in: output), importing: module)
        var changed: [String] = []
        for difference in differences {
            do {
                switch difference {
                case .missing(let name), .outdated(let name):
                    try (generated[name] ?? "").write(toFile: "\(output)/\(name)", atomically: true, encoding: .utf8)
                    changed.append(name)
                case .leftOver(let name):
                    try FileManager.default.removeItem(atPath: "\(output)/\(name)")
                    changed.append(name)
                }
            } catch {
                throw OrchestraError(
                    .unavailable, "Could not update the folder \(output): \(difference).", cause: error)
            }
        }
        return changed
    }

    /// Compares the Swift files in `output` with the files that the schemas would generate.
    ///
    /// - Returns: The differences. The array is empty if all files are up to date.
    /// - Throws: ``OrchestraError`` if a schema is invalid or a folder cannot be read.
    package static func check(
        schemas: String, output: String, importing module: String = "OrchestraAvro"
    ) throws(OrchestraError) -> [Difference] {
        try check(try schemaFiles(in: schemas), against: try swiftFiles(in: output), importing: module)
    }

    private static func swiftFiles(in folder: String) throws(OrchestraError) -> [String: String] {
        var texts: [String: String] = [:]
        for name in try list(folder, recursive: false) where name.hasSuffix(".swift") {
            texts[name] = try read("\(folder)/\(name)")
        }
        return texts
    }

    private static func list(_ folder: String, recursive: Bool) throws(OrchestraError) -> [String] {
        do {
            return recursive
                ? try FileManager.default.subpathsOfDirectory(atPath: folder)
                : try FileManager.default.contentsOfDirectory(atPath: folder)
        } catch {
            throw OrchestraError(
                .notFound, "Could not read the folder \(folder).", nextStep: "Specify an existing folder.", cause: error
            )
        }
    }

    private static func read(_ path: String) throws(OrchestraError) -> String {
        do {
            return try String(contentsOfFile: path, encoding: .utf8)
        } catch {
            throw OrchestraError(.notFound, "Could not read \(path) as UTF-8 text.", cause: error)
        }
    }
}
