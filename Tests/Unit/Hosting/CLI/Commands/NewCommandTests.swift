import ArgumentParser
import Foundation
import Orchestra
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests the files that `orchestra new` generates and the names that it rejects.
@Suite struct NewCommandTests {
    private func file(_ path: String, _ source: OrchestraSource) throws -> String {
        try #require(ApplicationTemplate(name: "Shop", source: source).files.first { $0.path == path }).text
    }

    /// SwiftPM requires module names to be unique across all packages of an application.
    @Test func rejectsReservedModuleNames() throws {
        let manifest = try String(contentsOf: projectRoot.appending(path: "Package.swift"), encoding: .utf8)
        let modules = manifest.matches(of: /\.product\(name: "(\w+)"/).map { String($0.output.1) }
        #expect(modules.contains("Logging"))
        for module in modules + ["Crypto", "Foundation", "Orchestra", "OrchestraShop"] {
            let error = #expect(throws: (any Error).self) { try RootCommand.parseAsRoot(["new", module]) }
            #expect(error.map(RootCommand.message)?.contains("Choose another name, like Shop") == true, "\(module)")
        }
        #expect(throws: Never.self) { try RootCommand.parseAsRoot(["new", "Gateway"]) }
    }

    /// SwiftPM identifies a repository by the last component of its URL, regardless of the package's name.
    @Test(arguments: [
        ("https://example.org/team/agents.git", "agents"), ("https://example.org/team/Agents/", "Agents"),
        ("git@example.org:team/orchestra.git", "orchestra"),
    ])
    func repositoriesMayHaveAnyName(address: String, name: String) throws {
        let manifest = try file("Package.swift", .repository(address))
        #expect(manifest.contains(".package(url: \"\(address)\", branch: \"main\")"))
        #expect(manifest.contains(".product(name: \"Orchestra\", package: \"\(name)\")"))
        #expect(manifest.contains(".product(name: \"OrchestraTesting\", package: \"\(name)\")"))
        #expect(try file("Dockerfile", .repository(address)).contains(" .build/checkouts/\(name)/scripts/setup "))
    }

    @Test func rejectsNameThatMatchesRepository() throws {
        let command = try NewCommand.parse(["Agents", "--orchestra", "https://example.org/agents.git"])
        let error = #expect(throws: OrchestraError.self) { try command.run() }
        #expect(error?.nextStep == "Choose another name.")
    }

    @Test func dockerfileCopiesCloneToManifestPath() throws {
        let source = OrchestraSource.clone("/home/ada/my orchestra")
        let manifest = try file("Package.swift", source)
        #expect(manifest.contains(".package(name: \"orchestra\", path: \"/home/ada/my orchestra\")"))
        #expect(manifest.contains(".product(name: \"Orchestra\", package: \"orchestra\")"))
        let image = try file("Dockerfile", source)
        #expect(image.contains("docker build --build-context orchestra='/home/ada/my orchestra' -t shop ."))
        #expect(image.contains("COPY --from=orchestra [\".\", \"/home/ada/my orchestra\"]\n"))
        #expect(image.contains("&& '/home/ada/my orchestra'/scripts/setup "))
    }

    @Test func makefileUsesOptionsOfDevelopmentBuild() throws {
        func options(in text: String) -> Set<Substring> {
            let lines = text.split(separator: "\n").filter { $0.contains("-Xswiftc") || $0.contains("-debug-info") }
            return Set(lines.flatMap { $0.matches(of: /[ (](-[-\w=]+)/).map(\.output.1) }).subtracting(["-s"])
        }
        let script = try String(contentsOf: projectRoot.appending(path: "scripts/swift"), encoding: .utf8)
        #expect(options(in: script).contains("-whole-module-optimization"))
        #expect(options(in: try file("Makefile", .clone("/orchestra"))) == options(in: script))
    }

    /// One Compose file and one set of Kubernetes manifests must work for any application.
    @Test func runtimeStageMatchesDeployDockerfile() throws {
        let ours = try String(contentsOf: projectRoot.appending(path: "deploy/Dockerfile"), encoding: .utf8)
        let runtime = try #require(ours.firstRange(of: "# Use the librdkafka"))
        let image = try file("Dockerfile", .clone("/orchestra"))
        #expect(image.hasSuffix("\n" + ours[runtime.lowerBound...]))
        #expect(image.contains("install -s .build/release/Shop /usr/local/bin/orchestra\n"))
    }
}
