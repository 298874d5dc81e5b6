import ArgumentParser
import Foundation
import OrchestraCore
import OrchestraNode

/// `orchestra new`: creates a Swift package for a new application.
struct NewCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "new",
        abstract: "Create a Swift package with a sample workflow, agent and tests.",
        discussion: """
            The command prints how to test and start the new package.

              \(commandName) new Shop
            """)

    @Argument(help: ArgumentHelp("The name of the application and of its new directory.", valueName: "name"))
    var name: String

    @Option(
        help: ArgumentHelp(
            "The location of Orchestra: the directory of a clone, or the URL of a repository. The default is the clone "
                + "that this program was built in.", valueName: "directory or url"))
    var orchestra: String?

    mutating func validate() throws {
        guard name.wholeMatch(of: /[A-Z][A-Za-z0-9]{0,63}/) != nil else {
            throw ValidationError(
                "\"\(name)\" is not a valid name. Use a capital letter followed by letters and digits, like Shop.")
        }
        guard name.prefixMatch(of: /Orchestra|C?NIO|Hummingbird|GRDB|Yams|CYaml/) == nil, !reservedNames.contains(name)
        else {
            throw ValidationError(
                "\"\(name)\" conflicts with a module of Orchestra or Swift. Choose another name, like Shop.")
        }
    }

    func run() throws {
        let files = FileManager.default
        guard !files.fileExists(atPath: name) else {
            throw OrchestraError(
                .conflict, "\(name) already exists in this directory.", nextStep: "Choose another name or directory.")
        }
        let source = try source()
        guard source.identity.lowercased() != name.lowercased() else {
            throw OrchestraError(
                .conflict, "SwiftPM would treat \(name) and \(source.address) as the same package.",
                nextStep: "Choose another name.")
        }
        let template = ApplicationTemplate(name: name, source: source)
        for (path, text) in template.files {
            let url = URL(filePath: name).appending(path: path)
            try files.createDirectory(at: url.deletingLastPathComponent(), withIntermediateDirectories: true)
            try Data(text.utf8).write(to: url)
        }
        Console.print(
            """
            Created \(name)/. Next steps:

              cd \(name)
              make test  # the first build takes a few minutes
              make up  # starts a local cluster; then, in another terminal:
              .build/debug/\(name) run --workflow Announcement "The shop opens at nine."
            """)
    }

    private func source() throws(OrchestraError) -> OrchestraSource {
        if let orchestra {
            if orchestra.contains("://") || orchestra.hasPrefix("git@") { return .repository(orchestra) }
            guard NewCommand.isClone(URL(filePath: orchestra)) else {
                throw OrchestraError(
                    .notFound, "\(orchestra) is not a clone of Orchestra.",
                    nextStep: "Specify the directory that contains Orchestra's Package.swift.")
            }
            return .clone(URL(filePath: orchestra).standardizedFileURL.path)
        }
        var folder = URL(filePath: Bundle.main.executablePath ?? "/").resolvingSymlinksInPath()
        while folder.path != "/" {
            folder.deleteLastPathComponent()
            if NewCommand.isClone(folder) { return .clone(folder.standardizedFileURL.path) }
        }
        throw OrchestraError(
            .notFound, "This program is not inside a clone of Orchestra.",
            nextStep: "Specify Orchestra's location with --orchestra DIRECTORY or --orchestra URL.")
    }

    private static func isClone(_ folder: URL) -> Bool {
        let manifest = try? String(contentsOf: folder.appending(path: "Package.swift"), encoding: .utf8)
        return manifest?.contains("name: \"orchestra\"") == true
            && FileManager.default.fileExists(atPath: folder.appending(path: "Sources/Orchestra").path)
    }
}

/// The modules of Swift and of Orchestra's dependencies. SwiftPM requires module names to be unique across all
/// packages, and an application must not shadow a Swift module. Orchestra's own modules are rejected by their prefix.
private let reservedNames = Set(
    """
    Algorithms ArgumentParser ArgumentParserToolInfo AsyncAlgorithms AsyncHTTPClient AsyncStreaming Atomics
    AvroBenchmark BasicContainers BitCollections Builtin CAsyncHTTPClient CCryptoBoringSSL CCryptoBoringSSLShims
    CSystem CXKCP CXKCPShims Collections ComplexModule ConcurrencyHelpers Configuration ConfigurationTesting
    ConfigurationTestingInternal ContainersPreview CoreMetrics Crypto CryptoBoringWrapper CryptoExtras Cxx
    CxxStdlib DequeModule Dispatch Distributed Foundation FoundationEssentials FoundationInternationalization
    FoundationNetworking FoundationXML GenerateDoccReference GenerateManual Glibc HTTPTypes HTTPTypesFoundation
    HashTreeCollections HeapModule InMemoryLogging InMemoryTracing Instrumentation InstrumentationBaggage
    InternalCollectionsUtilities JWTKit Logging Metrics MetricsTestKit Numerics Observation OrderedCollections
    PerformanceTest RawStructuredFieldValues RealModule RegexBuilder Runtime ServiceContextModule
    ServiceContextModuleCompatibility ServiceLifecycle ServiceLifecycleTestKit SortedCollections
    StructuredFieldValues Subprocess Swift SwiftASN1 SwiftOnoneSupport Synchronization SystemPackage Testing
    Tracing TrailingElementsModule UnixSignals X509 XCTest
    """.split(whereSeparator: \.isWhitespace).map(String.init))

/// The location from which a new package gets Orchestra.
enum OrchestraSource {
    /// The absolute path of a clone's folder.
    case clone(String)
    /// The URL of a git repository.
    case repository(String)

    var address: String {
        switch self {
        case .clone(let address), .repository(let address): address
        }
    }

    /// The name that SwiftPM uses for the package and its checkout. SwiftPM compares it case-insensitively.
    var identity: String {
        let end = address.split(separator: "/").last ?? ""
        return String(end.hasSuffix(".git") ? end.dropLast(4) : end)
    }

    /// The dependency declaration for the manifest.
    fileprivate var dependency: String {
        switch self {
        case .clone(let folder): ".package(name: \"orchestra\", path: \(quoted(folder)))"
        case .repository(let url): ".package(url: \(quoted(url)), branch: \"main\")"
        }
    }

    /// The name by which the manifest's targets refer to the package. Only a path dependency can be renamed.
    fileprivate var package: String {
        switch self {
        case .clone: quoted("orchestra")
        case .repository: quoted(identity)
        }
    }
}

private func quoted(_ text: String) -> String {
    "\"\(text.replacing("\\", with: "\\\\").replacing("\"", with: "\\\""))\""
}

/// The files of a new application.
struct ApplicationTemplate {
    let name: String
    let source: OrchestraSource

    var files: [(path: String, text: String)] {
        [
            ("Package.swift", package), ("Makefile", makefile), (".gitignore", ".build/\n.orchestra/\n"),
            ("Dockerfile", dockerfile), (".dockerignore", ".build\n.git\n.orchestra\n"),
            ("Sources/\(name)/Announcement.swift", workflow), ("Sources/\(name)/\(name)App.swift", application),
            ("Tests/\(name)Tests/AnnouncementTests.swift", tests),
        ]
    }

    private var package: String {
        """
        // swift-tools-version:6.2
        import PackageDescription

        let package = Package(
            name: "\(name)",
            platforms: [.macOS(.v26)],
            dependencies: [\(source.dependency)],
            targets: [
                .executableTarget(name: "\(name)", dependencies: [.product(name: "Orchestra", package: \(source.package))]),
                .testTarget(
                    name: "\(name)Tests",
                    dependencies: ["\(name)", .product(name: "OrchestraTesting", package: \(source.package))]),
            ]
        )

        """
    }

    /// The options are those of Orchestra's `scripts/swift`. A test checks that the two agree.
    private var makefile: String {
        """
        # These options compile each module in one piece, without debug information, which shortens the first
        # build. SwiftPM rebuilds everything when an option changes, so use these targets consistently.
        options := -debug-info-format none -Xswiftc -index-ignore-system-modules -Xcxx -index-ignore-system-symbols
        options += -Xswiftc -whole-module-optimization -Xswiftc -disable-batch-mode
        options += -Xswiftc -no-emit-module-separately-wmo -Xswiftc -num-threads -Xswiftc 2
        ifeq ($(shell uname -s),Linux)
        options += -Xswiftc -use-ld=lld
        endif

        .PHONY: build up test

        build:
        \tswift build $(options) --product \(name)

        up: build
        \texec .build/debug/\(name) up $(ARGS)

        test:
        \tswift test $(options) $(ARGS)

        """
    }

    private var dockerfile: String {
        var option = ""
        var copy = ""
        var folder = ".build/checkouts/\(source.identity)"
        // Package.swift refers to a clone by its absolute path, so the image needs the clone at the same path.
        if case .clone(let clone) = source {
            option = " --build-context orchestra=\(clone.shellQuoted)"
            copy = "COPY --from=orchestra [\".\", \(quoted(clone))]\n"
            folder = clone
        }
        return """
            # Builds an image of \(name) that works with the files in Orchestra's deploy/ directory:
            #   docker build\(option) -t \(name.lowercased()) .
            FROM swift:6.3-bookworm AS build
            WORKDIR /source
            \(copy)COPY Package.* ./
            # Silos need librdkafka 2.4 or later, because older versions busy-wait in transactions.
            RUN swift package resolve \\
                && \(folder.shellQuoted)/scripts/setup --release \\
                && \(folder.shellQuoted)/scripts/build-librdkafka /opt/librdkafka
            COPY . .
            RUN swift build -c release --static-swift-stdlib -Xswiftc -use-ld=lld --product \(name) \\
                && install -s .build/release/\(name) /usr/local/bin/orchestra

            \(runtimeImage)
            """
    }

    private var workflow: String {
        """
        import Orchestra

        /// An agent drafts an announcement, and a person approves it.
        struct Announcement: Workflow {
            var text: String

            func run(_ context: WorkflowContext) async throws -> String {
                let draft = try await context.runAgent(writer, text, step: "draft")
                let approval = try await context.requestApproval(
                    "Announce this?", details: draft, approvers: "editors", timeout: .hours(2), step: "approval")
                guard approval.isApproved else { throw OrchestraError(.conflict, approval.note ?? "Rejected.") }
                return approval.edited ?? draft
            }
        }

        """
    }

    private var application: String {
        """
        import Orchestra

        /// To use a real model, set OPENAI_API_KEY or OPENAI_BASE_URL, or set ANTHROPIC_API_KEY and ANTHROPIC_MODEL.
        let writer = Agent("writer", instructions: "Rewrite the input as one friendly sentence.")

        @main
        struct \(name)App: OrchestraApplication {
            static let application = Application(workflows: [Announcement.self], agents: [writer])
        }

        """
    }

    private var tests: String {
        """
        import OrchestraTesting
        import Testing

        @testable import \(name)

        @Suite struct AnnouncementTests {
            private func makeCluster() async throws -> TestCluster {
                let writer = Agent("writer") { "Hooray! \\($0.input)" }
                return try await TestCluster(\(name)App.application.replacing(agents: [writer]))
            }

            @Test func returnsApprovedDraft() async throws {
                let cluster = try await makeCluster()
                let announcement = try await cluster.client.start(Announcement(text: "We open."))
                try await announcement.submitApproval("approval", Approval(isApproved: true))
                #expect(try await announcement.result() == "Hooray! We open.")
            }

            /// The test cluster skips ahead in time, so the two-hour timeout expires immediately.
            @Test func failsWhenApprovalTimesOut() async throws {
                let cluster = try await makeCluster()
                let announcement = try await cluster.client.start(Announcement(text: "We open."))
                await #expect(throws: OrchestraError.self) { try await announcement.result() }
            }
        }

        """
    }
}

/// The runtime stage of deploy/Dockerfile. A test checks that the two are identical.
private let runtimeImage = #"""
    FROM debian:bookworm-slim
    # Use the librdkafka that scripts/build-librdkafka built, because Debian 12's version busy-waits in transactions.
    COPY --from=build /opt/librdkafka/librdkafka.so.1 /usr/local/lib/
    RUN apt-get update \
        && apt-get install -y --no-install-recommends \
            ca-certificates curl libavro23 libcurl4 liblz4-1 libsasl2-2 libsqlite3-0 libssl3 libstdc++6 libzstd1 \
            libcmark-gfm-extensions0.29.0.gfm.6 \
        && rm -rf /var/lib/apt/lists/* \
        && ldconfig \
        && groupadd --gid 10001 orchestra \
        && useradd --uid 10001 --gid orchestra --home-dir /var/lib/orchestra --create-home --shell /usr/sbin/nologin orchestra
    # The executable is always named `orchestra`, because the hooks and commands in Orchestra's deploy/ use that name.
    COPY --from=build /usr/local/bin/orchestra /usr/local/bin/orchestra

    # Each container has its own address, so the ports are fixed. Nodes reach silos on 7600, and agent workers and
    # gateways on 7601. Silos and agent workers serve the admin API on 7602. Gateways serve the HTTP API on 8080.
    ENV ORCHESTRA_DATA_DIR=/var/lib/orchestra \
        ORCHESTRA_SILO_LISTEN=0.0.0.0:7600 \
        ORCHESTRA_CLUSTER_LISTEN=0.0.0.0:7601 \
        ORCHESTRA_ADMIN_LISTEN=0.0.0.0:7602 \
        ORCHESTRA_GATEWAY_LISTEN=0.0.0.0:8080 \
        ORCHESTRA_LOG_FORMAT=json
    EXPOSE 7600 7601 7602 8080

    # Use a numeric ID, because Kubernetes cannot verify that a named user is not root.
    USER 10001:10001
    WORKDIR /var/lib/orchestra
    # Silos and agent workers serve health checks on the admin port, and gateways serve them on the HTTP port.
    HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=6 \
        CMD curl -fsS -o /dev/null http://127.0.0.1:7602/health/live || curl -fsS -o /dev/null http://127.0.0.1:8080/health/live
    ENTRYPOINT ["orchestra"]
    CMD ["--help"]

    """#
