// swift-tools-version:6.2
import PackageDescription

// Every target builds in Swift 6 mode with these features enabled.
let settings: [SwiftSetting] = [
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("InternalImportsByDefault"),
    .enableUpcomingFeature("MemberImportVisibility"),
    .enableUpcomingFeature("NonisolatedNonsendingByDefault"),
]

let argumentParser = Target.Dependency.product(name: "ArgumentParser", package: "swift-argument-parser")
let crypto = Target.Dependency.product(name: "Crypto", package: "swift-crypto")
let deque = Target.Dependency.product(name: "DequeModule", package: "swift-collections")
let heap = Target.Dependency.product(name: "HeapModule", package: "swift-collections")
let configuration = Target.Dependency.product(name: "Configuration", package: "swift-configuration")
let grdb = Target.Dependency.product(name: "GRDB", package: "GRDB.swift")
let hummingbird = Target.Dependency.product(name: "Hummingbird", package: "hummingbird")
let jwt = Target.Dependency.product(name: "JWTKit", package: "jwt-kit")
let lifecycle = Target.Dependency.product(name: "ServiceLifecycle", package: "swift-service-lifecycle")
let logging = Target.Dependency.product(name: "Logging", package: "swift-log")
let coreMetrics = Target.Dependency.product(name: "CoreMetrics", package: "swift-metrics")
let metrics = Target.Dependency.product(name: "Metrics", package: "swift-metrics")
let metricsTestKit = Target.Dependency.product(name: "MetricsTestKit", package: "swift-metrics")
let nio = Target.Dependency.product(name: "NIOCore", package: "swift-nio")
let nioEmbedded = Target.Dependency.product(name: "NIOEmbedded", package: "swift-nio")
let nioHTTP1 = Target.Dependency.product(name: "NIOHTTP1", package: "swift-nio")
let nioWebSocket = Target.Dependency.product(name: "NIOWebSocket", package: "swift-nio")
let nioPosix = Target.Dependency.product(name: "NIOPosix", package: "swift-nio")
let serviceContext = Target.Dependency.product(name: "ServiceContextModule", package: "swift-service-context")
let subprocess = Target.Dependency.product(name: "Subprocess", package: "swift-subprocess")
let systemPackage = Target.Dependency.product(name: "SystemPackage", package: "swift-system")
let tracing = Target.Dependency.product(name: "Tracing", package: "swift-distributed-tracing")
let unixSignals = Target.Dependency.product(name: "UnixSignals", package: "swift-service-lifecycle")
let yams = Target.Dependency.product(name: "Yams", package: "Yams")

let localBroker = Target.Dependency.target(name: "OrchestraLocalBroker", condition: .when(traits: ["LocalBroker"]))
let localRegistry = Target.Dependency.target(name: "OrchestraLocalRegistry", condition: .when(traits: ["LocalBroker"]))

/// Declares the module `Orchestra<name>`. The prefix is necessary because module names must be unique across all
/// packages of an application.
func module(_ name: String, _ dependencies: [Target.Dependency], path: String, exclude: [String] = []) -> Target {
    .target(
        name: "Orchestra\(name)", dependencies: dependencies, path: path, exclude: exclude, swiftSettings: settings)
}

func library(_ name: String, _ dependencies: [Target.Dependency]) -> Target {
    .target(name: name, dependencies: dependencies, swiftSettings: settings)
}

func executable(_ name: String, _ dependencies: [Target.Dependency], path: String, exclude: [String] = []) -> Target {
    .executableTarget(name: name, dependencies: dependencies, path: path, exclude: exclude, swiftSettings: settings)
}

/// Declares the test target `<name>Tests`. `path` is the folder of the module in `Sources`, which `Tests/Unit` mirrors.
func tests(_ name: String, _ dependencies: [Target.Dependency], path: String, exclude: [String] = []) -> Target {
    .testTarget(
        name: "\(name)Tests", dependencies: dependencies, path: "Tests/Unit/\(path)", exclude: exclude,
        swiftSettings: settings)
}

func systemLibrary(_ name: String, pkgConfig: String, apt: String, brew: String) -> Target {
    .systemLibrary(
        name: "Orchestra\(name)", path: "Sources/Support/C/\(name)", pkgConfig: pkgConfig,
        providers: [.apt([apt]), .brew([brew])])
}

let package = Package(
    name: "orchestra",
    // Orchestra is developed and tested on Linux. macOS is declared, but untested.
    platforms: [.macOS(.v26)],
    products: [
        .library(name: "Orchestra", targets: ["Orchestra"]),
        .library(name: "OrchestraClient", targets: ["OrchestraClient"]),
        .library(name: "OrchestraTesting", targets: ["OrchestraTesting"]),
        .library(name: "OrchestraPostgres", targets: ["OrchestraPostgres"]),
        .library(name: "OrchestraHTTPClient", targets: ["OrchestraHTTPClient"]),
        .library(name: "OrchestraWebSocket", targets: ["OrchestraWebSocket"]),
        .executable(name: "orchestra", targets: ["OrchestraCommand"]),
        .executable(name: "avro-benchmark", targets: ["AvroBenchmark"]),
    ],
    traits: [
        .default(enabledTraits: ["LocalBroker"]),
        .trait(name: "LocalBroker", description: "Includes the development broker and schema registry."),
    ],
    dependencies: [
        .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.2"),
        .package(url: "https://github.com/apple/swift-collections", from: "1.6.0"),
        .package(url: "https://github.com/apple/swift-configuration", from: "1.4.0"),
        .package(url: "https://github.com/apple/swift-crypto", from: "4.5.2"),
        .package(url: "https://github.com/apple/swift-distributed-tracing", from: "1.7.3"),
        .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
        .package(url: "https://github.com/apple/swift-metrics", from: "2.13.0"),
        .package(url: "https://github.com/apple/swift-nio", from: "2.101.2"),
        .package(url: "https://github.com/apple/swift-service-context", from: "1.5.1"),
        .package(url: "https://github.com/apple/swift-system", from: "1.5.0"),
        .package(url: "https://github.com/groue/GRDB.swift", from: "7.10.0"),
        .package(url: "https://github.com/hummingbird-project/hummingbird", from: "2.28.1", traits: ["FullFoundation"]),
        .package(url: "https://github.com/jpsim/Yams", from: "6.2.2"),
        .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
        .package(url: "https://github.com/swiftlang/swift-subprocess", from: "1.0.0"),
        .package(url: "https://github.com/vapor/jwt-kit", from: "5.7.1"),
    ],
    targets: [
        // C libraries. Each has one wrapper module, and no other module may import it.
        systemLibrary("CRdKafka", pkgConfig: "rdkafka", apt: "librdkafka-dev", brew: "librdkafka"),
        systemLibrary("CAvro", pkgConfig: "avro-c", apt: "libavro-dev", brew: "avro-c"),
        systemLibrary("CCurl", pkgConfig: "libcurl", apt: "libcurl4-openssl-dev", brew: "curl"),
        systemLibrary("COpenSSL", pkgConfig: "openssl", apt: "libssl-dev", brew: "openssl@3"),
        systemLibrary("CLZ4", pkgConfig: "liblz4", apt: "liblz4-dev", brew: "lz4"),
        systemLibrary("CLibPQ", pkgConfig: "libpq", apt: "libpq-dev", brew: "libpq"),
        systemLibrary("CCMark", pkgConfig: "libcmark-gfm", apt: "libcmark-gfm-extensions-dev", brew: "cmark-gfm"),

        // Foundations.
        module("Core", [], path: "Sources/Support/Core"),
        module("Avro", ["OrchestraCore"], path: "Sources/Support/Avro"),
        module("Records", ["OrchestraAvro", "OrchestraCore"], path: "Sources/Support/Records"),
        module("SQLite", ["OrchestraCore", grdb], path: "Sources/Support/SQLite"),

        // Wrappers of C libraries.
        module("Compression", ["OrchestraCLZ4", "OrchestraCore"], path: "Sources/Support/Compression"),
        module("Markdown", ["OrchestraCCMark", "OrchestraCore"], path: "Sources/Support/Markdown"),
        module("HTTPClient", ["OrchestraCCurl", "OrchestraCore"], path: "Sources/Support/HTTPClient"),
        module(
            "AvroRegistry", ["OrchestraAvro", "OrchestraCAvro", "OrchestraCore", "OrchestraHTTPClient"],
            path: "Sources/Support/AvroRegistry"),
        module("TLS", ["OrchestraCOpenSSL", nio], path: "Sources/Support/TLS"),
        module(
            "WebSocket", ["OrchestraCore", "OrchestraTLS", crypto, nio, nioPosix, nioWebSocket],
            path: "Sources/Support/WebSocket"),
        module(
            "Kafka", ["OrchestraCRdKafka", "OrchestraCore", deque, logging, metrics], path: "Sources/Support/Kafka"),

        // The SDK that applications are written against.
        module("Grains", ["OrchestraAvro", "OrchestraCore", "OrchestraRecords", logging], path: "Sources/SDK/Grains"),
        module(
            "Workflows",
            [
                "OrchestraAvro", "OrchestraCore", "OrchestraGrains", "OrchestraRecords",
                crypto, deque, logging, serviceContext,
            ], path: "Sources/SDK/Workflows"),
        module(
            "Models", ["OrchestraCore", "OrchestraHTTPClient", "OrchestraSummarizer"], path: "Sources/Agents/Models"),
        module(
            "Kernel",
            ["OrchestraCore", "OrchestraModels", "OrchestraSummarizer", logging, metrics, serviceContext, tracing],
            path: "Sources/Agents/Kernel"),
        module(
            "Agents",
            [
                "OrchestraCore", "OrchestraGrains", "OrchestraHTTPClient", "OrchestraKernel", "OrchestraModels",
                "OrchestraRecords", "OrchestraSummarizer", "OrchestraWorkflows", crypto, logging, serviceContext,
                subprocess, tracing,
            ], path: "Sources/Agents", exclude: ["Kernel", "Models", "Worker"]),
        module(
            "Worker",
            [
                "OrchestraAgents", "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCore", "OrchestraGrains",
                "OrchestraKafka", "OrchestraKernel", "OrchestraModels", "OrchestraRecords", "OrchestraWorkflows", deque,
                lifecycle, logging, metrics,
            ], path: "Sources/Agents/Worker"),
        module(
            "Sessions",
            [
                "OrchestraAgents", "OrchestraCore", "OrchestraGrains", "OrchestraHTTPClient", "OrchestraRecords",
                "OrchestraWorkflows", crypto,
            ], path: "Sources/Features/Sessions"),
        module(
            "Knowledge",
            [
                "OrchestraAgents", "OrchestraCore", "OrchestraGrains", "OrchestraKernel", "OrchestraModels",
                "OrchestraRecords", "OrchestraWorkflows", logging, serviceContext,
            ], path: "Sources/Features/Knowledge"),
        // Teams have no package access, so they can use only the API that applications have.
        .target(
            name: "OrchestraTeams",
            dependencies: ["OrchestraAgents", "OrchestraCore", "OrchestraModels", "OrchestraWorkflows"],
            path: "Sources/Features/Teams", packageAccess: false, swiftSettings: settings),
        module(
            "Operations",
            [
                "OrchestraAgents", "OrchestraCore", "OrchestraGrains", "OrchestraKnowledge", "OrchestraSessions",
                "OrchestraWorkflows",
            ], path: "Sources/Features/Operations"),
        module(
            "Evaluations",
            [
                "OrchestraAgents", "OrchestraCore", "OrchestraGrains", "OrchestraKernel", "OrchestraModels",
                "OrchestraRecords", "OrchestraWorkflows",
            ], path: "Sources/Features/Evaluations"),
        module(
            "Assembly",
            [
                "OrchestraAgents", "OrchestraCore", "OrchestraEvaluations", "OrchestraGrains", "OrchestraKnowledge",
                "OrchestraOperations", "OrchestraSessions", "OrchestraWorkflows",
            ], path: "Sources/Features/Assembly"),
        module(
            "Postgres", ["OrchestraCLibPQ", "OrchestraCore", "OrchestraKnowledge"], path: "Sources/Features/Postgres"),
        module(
            "AgentFiles",
            ["OrchestraAgents", "OrchestraCore", "OrchestraKnowledge", "OrchestraModels", "OrchestraTeams", yams],
            path: "Sources/Features/AgentFiles"),
        module(
            "BlobStores", ["OrchestraCore", "OrchestraGrains", "OrchestraHTTPClient", crypto],
            path: "Sources/Silo/BlobStores"),
        module(
            "Client", ["OrchestraCore", "OrchestraGrains", "OrchestraTransport", "OrchestraWorkflows", logging],
            path: "Sources/SDK/Client"),
        module(
            "Testing",
            [
                "OrchestraAgents", "OrchestraAssembly", "OrchestraAvro", "OrchestraCore", "OrchestraEvaluations",
                "OrchestraKafka",
                "OrchestraGrains", "OrchestraKernel", "OrchestraKnowledge", "OrchestraModels", "OrchestraOperations",
                "OrchestraRecords", "OrchestraSessions", "OrchestraSilo", "OrchestraTeams", "OrchestraWorkflows",
                logging,
            ], path: "Sources/SDK/Testing"),

        // The runtime.
        module(
            "Transport",
            [
                "OrchestraCompression", "OrchestraCore", "OrchestraTLS", crypto, deque, lifecycle, logging, metrics,
                nio, nioPosix,
            ], path: "Sources/Support/Transport"),
        module("StateStore", ["OrchestraCore", "OrchestraSQLite", grdb], path: "Sources/Silo/StateStore"),
        module(
            "Backup",
            [
                "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCompression", "OrchestraCore", "OrchestraKafka",
                "OrchestraGrains", "OrchestraPlacement", "OrchestraRecords", "OrchestraSilo", "OrchestraWorkflows",
                crypto, logging,
            ], path: "Sources/Silo/Backup"),
        module("Placement", ["OrchestraCore"], path: "Sources/Placement"),
        module("Membership", ["OrchestraCore"], path: "Sources/Membership/Protocol"),
        module(
            "MembershipNetwork",
            [
                "OrchestraCore", "OrchestraMembership", "OrchestraTransport", coreMetrics,
                lifecycle, logging, metrics, nio, nioPosix,
            ], path: "Sources/Membership/Network"),
        module(
            "Silo",
            [
                "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCompression", "OrchestraCore", "OrchestraKafka",
                "OrchestraGrains", "OrchestraPlacement", "OrchestraRecords", "OrchestraStateStore", deque, heap,
                lifecycle, logging, metrics,
            ], path: "Sources/Silo/Runtime"),
        module(
            "Gateway",
            [
                "OrchestraAgents", "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCore", "OrchestraEvaluations",
                "OrchestraKafka", "OrchestraGrains", "OrchestraKernel", "OrchestraKnowledge", "OrchestraMarkdown",
                "OrchestraMembershipNetwork",
                "OrchestraModels", "OrchestraOperations", "OrchestraWebUI", "OrchestraRecords", "OrchestraSessions",
                "OrchestraTLS", "OrchestraTransport", "OrchestraWebSocket", "OrchestraWorkflows", crypto, deque,
                heap, hummingbird, jwt, lifecycle, logging, metrics, nio, nioHTTP1, nioPosix,
            ], path: "Sources/Gateway/Server"),
        // Discord has no package access, so it can use only the API that applications have.
        .target(
            name: "OrchestraDiscord",
            dependencies: [
                "OrchestraAgents", "OrchestraCore", "OrchestraGateway", "OrchestraGrains", "OrchestraHTTPClient",
                "OrchestraModels", "OrchestraSessions", "OrchestraWebSocket", "OrchestraWorkflows", crypto, logging,
            ],
            path: "Sources/Gateway/Discord", packageAccess: false, swiftSettings: settings),
        // The web UI. Clang embeds its files in the executable.
        .target(name: "OrchestraWebUI", path: "Sources/Gateway/WebUI", exclude: ["www"]),

        // The development replacements for a language model, Kafka and its schema registry.
        module("Summarizer", ["OrchestraCore"], path: "Sources/Support/Summarizer"),
        module(
            "LocalBroker",
            ["OrchestraCore", "OrchestraSQLite", deque, grdb, lifecycle, logging, metrics, nio, nioPosix],
            path: "Sources/Development/LocalBroker"),
        module(
            "LocalRegistry",
            ["OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCore", grdb, hummingbird, lifecycle, logging, nio],
            path: "Sources/Development/LocalRegistry"),

        // Nodes, the command line, and the module that re-exports the public API.
        module(
            "Node",
            [
                "OrchestraAgentFiles", "OrchestraAgents", "OrchestraAssembly", "OrchestraAvro", "OrchestraAvroRegistry",
                "OrchestraBlobStores", "OrchestraCore", "OrchestraDiscord", "OrchestraEvaluations", "OrchestraGateway",
                "OrchestraGrains", "OrchestraHTTPClient", "OrchestraKafka", "OrchestraKernel", "OrchestraKnowledge",
                "OrchestraMembership", "OrchestraMembershipNetwork", "OrchestraModels", "OrchestraOperations",
                "OrchestraPlacement", "OrchestraRecords", "OrchestraSessions", "OrchestraSilo", "OrchestraTLS",
                "OrchestraTransport", "OrchestraWorker", "OrchestraWorkflows", localBroker, localRegistry,
                configuration, coreMetrics, lifecycle, logging, tracing,
            ], path: "Sources/Hosting/Node"),
        module(
            "CLI",
            [
                "OrchestraAgents", "OrchestraAssembly", "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraBackup",
                "OrchestraBlobStores",
                "OrchestraClient", "OrchestraCore", "OrchestraEvaluations", "OrchestraGateway", "OrchestraGrains",
                "OrchestraHTTPClient", "OrchestraKafka", "OrchestraKernel", "OrchestraKnowledge",
                "OrchestraMembershipNetwork", "OrchestraModels", "OrchestraNode", "OrchestraOperations",
                "OrchestraSilo", "OrchestraTLS", "OrchestraTransport", "OrchestraWorker", "OrchestraWorkflows",
                localBroker, argumentParser, lifecycle, logging, subprocess, systemPackage, tracing, unixSignals,
            ], path: "Sources/Hosting/CLI"),
        library(
            "Orchestra",
            [
                "OrchestraAgents", "OrchestraAvro", "OrchestraCLI", "OrchestraClient", "OrchestraCore",
                "OrchestraEvaluations", "OrchestraGateway", "OrchestraGrains", "OrchestraKernel", "OrchestraKnowledge",
                "OrchestraModels", "OrchestraNode", "OrchestraOperations", "OrchestraRecords", "OrchestraSessions",
                "OrchestraTeams", "OrchestraWorkflows",
            ]),
        executable("OrchestraCommand", ["Orchestra", "OrchestraAgents"], path: "Sources/Hosting/Executable"),

        // Benchmarks and simulators.
        executable(
            "TransportBenchmark",
            ["Orchestra", "OrchestraCore", "OrchestraPlacement", "OrchestraTransport", logging, nio, nioPosix],
            path: "Benchmarks/Swift/TransportBenchmark"),
        executable(
            "StreamBenchmark", ["Orchestra", "OrchestraAvro", "OrchestraCore"],
            path: "Benchmarks/Swift/StreamBenchmark",
            exclude: ["Schemas"]),
        executable(
            "AvroBenchmark",
            ["OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCAvro", "OrchestraCore", "OrchestraRecords"],
            path: "Benchmarks/Swift/AvroBenchmark"),
        executable(
            "membership-sim", ["OrchestraMembership", "OrchestraCore", "OrchestraSimulation"],
            path: "Benchmarks/Swift/MembershipSimulation"),
        executable(
            "placement-sim", ["OrchestraPlacement", "OrchestraCore"], path: "Benchmarks/Swift/PlacementSimulation"),
        executable("ownership-sim", ["OrchestraOwnershipSimulation"], path: "Benchmarks/Swift/OwnershipSimulation"),

        // Test support, fuzzers, and the application that the chaos tests run.
        module("Simulation", ["OrchestraMembership", "OrchestraCore"], path: "Tests/Simulation/Membership"),
        module(
            "OwnershipSimulation",
            [
                "OrchestraAvro", "OrchestraCore", "OrchestraKafka", "OrchestraGrains", "OrchestraMembership",
                "OrchestraPlacement", "OrchestraRecords", "OrchestraSilo",
                "OrchestraSimulation", logging,
            ], path: "Tests/Simulation/Ownership"),
        module(
            "TestSupport",
            [
                "OrchestraCore", "OrchestraKafka", "OrchestraKernel", "OrchestraLocalBroker", "OrchestraLocalRegistry",
                "OrchestraTesting", lifecycle, logging,
            ], path: "Tests/Support"),
        module("FuzzSupport", [], path: "Tests/Fuzz/FuzzSupport"),
        executable(
            "broker-fuzz",
            ["OrchestraCore", "OrchestraFuzzSupport", "OrchestraLocalBroker", logging, nio],
            path: "Tests/Fuzz/BrokerFuzz"),
        executable(
            "peer-fuzz",
            [
                "OrchestraCore", "OrchestraFuzzSupport", "OrchestraMembership",
                "OrchestraTransport", nio,
            ], path: "Tests/Fuzz/PeerFuzz"),
        executable(
            "chaos-orchestra",
            [
                "Orchestra", "OrchestraCore", "OrchestraGateway", "OrchestraPostgres",
                "OrchestraTransport", argumentParser, crypto, logging,
            ],
            path: "Tests/Application"),

        // Unit tests.
        tests("Grains", ["OrchestraTestSupport", "OrchestraTesting"], path: "SDK/Grains"),
        tests("Testing", ["OrchestraTestSupport", "OrchestraTesting"], path: "SDK/Testing"),
        tests(
            "Workflows",
            [
                "OrchestraCore", "OrchestraGrains", "OrchestraSilo", "OrchestraTestSupport", "OrchestraTesting",
                "OrchestraWorkflows",
            ], path: "SDK/Workflows"),
        tests(
            "Agents",
            [
                "OrchestraAgents", "OrchestraCore", "OrchestraGrains", "OrchestraHTTPClient", "OrchestraKernel",
                "OrchestraModels", "OrchestraRecords", "OrchestraSilo", "OrchestraTestSupport", "OrchestraTesting",
                "OrchestraWorkflows", logging,
            ], path: "Agents", exclude: ["Kernel", "Models", "Worker"]),
        tests(
            "Kernel",
            [
                "OrchestraAgents", "OrchestraCore", "OrchestraKernel", "OrchestraModels", "OrchestraTestSupport",
                "OrchestraWorkflows",
            ],
            path: "Agents/Kernel"),
        tests(
            "Models",
            [
                "OrchestraAgents", "OrchestraCore", "OrchestraHTTPClient", "OrchestraKernel", "OrchestraModels",
                "OrchestraSummarizer", "OrchestraTestSupport",
            ], path: "Agents/Models"),
        tests(
            "Worker",
            [
                "OrchestraAgents", "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCore", "OrchestraHTTPClient",
                "OrchestraKafka", "OrchestraKernel", "OrchestraModels", "OrchestraRecords", "OrchestraTestSupport",
                "OrchestraWorker", lifecycle, logging, metricsTestKit,
            ], path: "Agents/Worker"),
        tests(
            "AgentFiles", ["OrchestraAgentFiles", "OrchestraAgents", "OrchestraCore", "OrchestraModels"],
            path: "Features/AgentFiles"),
        tests("Evaluations", ["OrchestraTesting"], path: "Features/Evaluations"),
        tests(
            "Knowledge", ["OrchestraGrains", "OrchestraKnowledge", "OrchestraPostgres", "OrchestraTesting"],
            path: "Features/Knowledge"),
        tests("Operations", ["OrchestraTesting"], path: "Features/Operations"),
        tests("Teams", ["OrchestraTesting"], path: "Features/Teams"),
        tests(
            "Silo",
            [
                "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCore", "OrchestraGrains", "OrchestraHTTPClient",
                "OrchestraKafka", "OrchestraPlacement", "OrchestraRecords", "OrchestraSilo", "OrchestraTestSupport",
                "OrchestraTesting", "OrchestraWorkflows", deque, grdb, lifecycle, logging,
            ], path: "Silo/Runtime", exclude: ["WrittenData"]),
        tests(
            "Backup",
            [
                "OrchestraBackup", "OrchestraCore", "OrchestraGrains", "OrchestraKafka", "OrchestraSilo",
                "OrchestraTestSupport",
            ], path: "Silo/Backup"),
        tests(
            "BlobStores", ["OrchestraBlobStores", "OrchestraCore", "OrchestraGrains", "OrchestraTestSupport"],
            path: "Silo/BlobStores"),
        tests(
            "StateStore", ["OrchestraCore", "OrchestraGrains", "OrchestraSilo", "OrchestraStateStore"],
            path: "Silo/StateStore"),
        tests(
            "MembershipNetwork",
            [
                "OrchestraCore", "OrchestraMembership", "OrchestraMembershipNetwork", "OrchestraTestSupport",
                "OrchestraTransport", coreMetrics, lifecycle, logging, metricsTestKit, nio,
            ], path: "Membership/Network"),
        tests("Membership", ["OrchestraCore", "OrchestraMembership"], path: "Membership/Protocol"),
        tests("Placement", ["OrchestraCore", "OrchestraPlacement"], path: "Placement"),
        tests(
            "Sessions", ["OrchestraCore", "OrchestraHTTPClient", "OrchestraSessions", "OrchestraTestSupport"],
            path: "Features/Sessions"),
        tests("Discord", ["OrchestraCore", "OrchestraDiscord"], path: "Gateway/Discord"),
        tests(
            "Gateway",
            [
                "OrchestraAgents", "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCOpenSSL", "OrchestraCore",
                "OrchestraGateway", "OrchestraGrains", "OrchestraHTTPClient", "OrchestraKafka", "OrchestraLocalBroker",
                "OrchestraModels", "OrchestraRecords", "OrchestraSilo", "OrchestraTLS", "OrchestraTestSupport",
                "OrchestraTesting", "OrchestraTransport", "OrchestraWorkflows", crypto, hummingbird, lifecycle, logging,
                nio, nioEmbedded, nioPosix,
            ], path: "Gateway/Server"),
        tests(
            "CLI",
            [
                "Orchestra", "OrchestraAgents", "OrchestraAssembly", "OrchestraCLI", "OrchestraCore",
                "OrchestraHTTPClient", "OrchestraNode",
                "OrchestraSilo", "OrchestraTestSupport", "OrchestraTransport", "OrchestraWorkflows", argumentParser,
            ], path: "Hosting/CLI"),
        tests(
            "Node",
            [
                "Orchestra", "OrchestraCLI", "OrchestraCore", "OrchestraGateway", "OrchestraHTTPClient",
                "OrchestraNode", "OrchestraRecords", "OrchestraSilo", "OrchestraTestSupport", "OrchestraTesting",
                "OrchestraTransport", argumentParser, coreMetrics, lifecycle, logging,
            ], path: "Hosting/Node"),
        tests(
            "LocalBroker",
            ["OrchestraCore", "OrchestraLocalBroker", "OrchestraTestSupport", deque, grdb, logging, nio, nioPosix],
            path: "Development/LocalBroker"),
        tests(
            "LocalRegistry",
            [
                "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraHTTPClient", "OrchestraLocalRegistry",
                "OrchestraTestSupport", grdb, lifecycle, logging,
            ], path: "Development/LocalRegistry"),
        tests("Avro", ["OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCore"], path: "Support/Avro"),
        tests(
            "AvroRegistry",
            [
                "OrchestraAvro", "OrchestraAvroRegistry", "OrchestraCore", "OrchestraHTTPClient", "OrchestraRecords",
                "OrchestraTestSupport",
            ], path: "Support/AvroRegistry"),
        tests(
            "Compression", ["OrchestraCompression", "OrchestraCore", "OrchestraTestSupport"],
            path: "Support/Compression"),
        tests(
            "Core",
            [
                "OrchestraCore", "OrchestraGrains", "OrchestraRecords", "OrchestraSilo", "OrchestraTestSupport",
                "OrchestraWorkflows",
            ],
            path: "Support/Core"),
        tests("HTTPClient", ["OrchestraHTTPClient", "OrchestraTestSupport"], path: "Support/HTTPClient"),
        tests(
            "Kafka",
            [
                "OrchestraCRdKafka", "OrchestraCore", "OrchestraKafka", "OrchestraLocalBroker", "OrchestraTestSupport",
                coreMetrics, logging, metricsTestKit,
            ], path: "Support/Kafka"),
        tests("Markdown", ["OrchestraCore", "OrchestraMarkdown"], path: "Support/Markdown"),
        tests(
            "TLS", ["OrchestraCOpenSSL", "OrchestraTLS", "OrchestraTestSupport", nio, nioEmbedded], path: "Support/TLS"),
        tests(
            "Transport",
            ["OrchestraCore", "OrchestraTestSupport", "OrchestraTransport", lifecycle, logging, nio, nioPosix],
            path: "Support/Transport"),
        tests("WebSocket", ["OrchestraWebSocket", nio], path: "Support/WebSocket"),

        // Tests that span several modules.
        .testTarget(
            name: "SimulationTests",
            dependencies: [
                "OrchestraCore", "OrchestraMembership", "OrchestraOwnershipSimulation", "OrchestraSimulation",
                "OrchestraTestSupport",
            ], path: "Tests/Simulation/Tests", swiftSettings: settings),
    ],
    swiftLanguageModes: [.v6]
)
