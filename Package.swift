// swift-tools-version:6.2
import PackageDescription

#if !os(Linux)
    #error("Orchestra builds and runs on Linux only; its README says how to work in a container elsewhere")
#endif

// Every target builds in Swift 6 mode with these on top; see docs/ARCHITECTURE.md, "Layout".
let settings: [SwiftSetting] = [
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("InternalImportsByDefault"),
    .enableUpcomingFeature("MemberImportVisibility"),
    .enableUpcomingFeature("NonisolatedNonsendingByDefault"),
]

let argumentParser = Target.Dependency.product(name: "ArgumentParser", package: "swift-argument-parser")
let deque = Target.Dependency.product(name: "DequeModule", package: "swift-collections")
let heap = Target.Dependency.product(name: "HeapModule", package: "swift-collections")
let configuration = Target.Dependency.product(name: "Configuration", package: "swift-configuration")
let grdb = Target.Dependency.product(name: "GRDB", package: "GRDB.swift")
let grdbSQLite = Target.Dependency.product(name: "GRDBSQLite", package: "GRDB.swift")
let hummingbird = Target.Dependency.product(name: "Hummingbird", package: "hummingbird")
let lifecycle = Target.Dependency.product(name: "ServiceLifecycle", package: "swift-service-lifecycle")
let logging = Target.Dependency.product(name: "Logging", package: "swift-log")
let coreMetrics = Target.Dependency.product(name: "CoreMetrics", package: "swift-metrics")
let metrics = Target.Dependency.product(name: "Metrics", package: "swift-metrics")
let metricsTestKit = Target.Dependency.product(name: "MetricsTestKit", package: "swift-metrics")
let nio = Target.Dependency.product(name: "NIOCore", package: "swift-nio")
let nioEmbedded = Target.Dependency.product(name: "NIOEmbedded", package: "swift-nio")
let nioHTTP1 = Target.Dependency.product(name: "NIOHTTP1", package: "swift-nio")
let nioPosix = Target.Dependency.product(name: "NIOPosix", package: "swift-nio")
let subprocess = Target.Dependency.product(name: "Subprocess", package: "swift-subprocess")
let tracing = Target.Dependency.product(name: "Tracing", package: "swift-distributed-tracing")
let unixSignals = Target.Dependency.product(name: "UnixSignals", package: "swift-service-lifecycle")

func library(_ name: String, _ dependencies: [Target.Dependency]) -> Target {
    .target(name: name, dependencies: dependencies, swiftSettings: settings)
}

/// A module in `Sources/<folder>`. Its name has a prefix, because SwiftPM wants names that are unique among all packages of an
/// application.
func module(_ folder: String, _ dependencies: [Target.Dependency]) -> Target {
    .target(
        name: "Orchestra\(folder)", dependencies: dependencies, path: "Sources/\(folder)", swiftSettings: settings)
}

func tests(_ name: String, _ dependencies: [Target.Dependency], exclude: [String] = []) -> Target {
    .testTarget(name: name, dependencies: dependencies, exclude: exclude, swiftSettings: settings)
}

func systemLibrary(_ name: String, pkgConfig: String, apt: String) -> Target {
    .systemLibrary(name: "Orchestra\(name)", path: "Sources/C/\(name)", pkgConfig: pkgConfig, providers: [.apt([apt])])
}

let package = Package(
    name: "orchestra",
    products: [
        .library(name: "Orchestra", targets: ["Orchestra"]),
        .library(name: "OrchestraClient", targets: ["OrchestraClient"]),
        .library(name: "OrchestraTesting", targets: ["OrchestraTesting"]),
        .executable(name: "orchestra", targets: ["OrchestraCommand"]),
        .executable(name: "avro-benchmark", targets: ["AvroBenchmark"]),
    ],
    dependencies: [
        .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.2"),
        .package(url: "https://github.com/apple/swift-collections", from: "1.6.0"),
        .package(url: "https://github.com/apple/swift-configuration", from: "1.4.0"),
        .package(url: "https://github.com/apple/swift-distributed-tracing", from: "1.7.3"),
        .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
        .package(url: "https://github.com/apple/swift-metrics", from: "2.13.0"),
        .package(url: "https://github.com/apple/swift-nio", from: "2.101.2"),
        .package(url: "https://github.com/groue/GRDB.swift", from: "7.10.0"),
        .package(url: "https://github.com/hummingbird-project/hummingbird", from: "2.28.1", traits: ["FullFoundation"]),
        .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
        .package(url: "https://github.com/swiftlang/swift-subprocess", from: "1.0.0"),
    ],
    targets: [
        // C libraries, each imported by exactly one target under Sources.
        systemLibrary("CRdKafka", pkgConfig: "rdkafka", apt: "librdkafka-dev"),
        systemLibrary("CAvro", pkgConfig: "avro-c", apt: "libavro-dev"),
        systemLibrary("CCurl", pkgConfig: "libcurl", apt: "libcurl4-openssl-dev"),
        systemLibrary("COpenSSL", pkgConfig: "openssl", apt: "libssl-dev"),
        systemLibrary("CLZ4", pkgConfig: "liblz4", apt: "liblz4-dev"),

        // No I/O: no clock, no random source, no task.
        library("OrchestraCore", []),
        module("SeededRandom", []),
        .target(
            name: "OrchestraMembership", dependencies: ["OrchestraCore", "OrchestraSeededRandom"],
            path: "Sources/Membership/Protocol",
            swiftSettings: settings),
        module("Placement", ["OrchestraCore", "OrchestraSeededRandom"]),
        module("Simulation", ["OrchestraMembership", "OrchestraSeededRandom"]),

        // Wrappers of C libraries.
        module("Compression", ["OrchestraCLZ4", "OrchestraCore"]),
        module("Digest", ["OrchestraCOpenSSL"]),
        module("HTTPClient", ["OrchestraCCurl", "OrchestraCore"]),
        module("Avro", ["OrchestraCAvro", "OrchestraHTTPClient", "OrchestraCore"]),
        module("TLS", ["OrchestraCOpenSSL", nio]),
        module("EventLog", ["OrchestraCRdKafka", "OrchestraCore", deque, logging, metrics]),

        // The embedded default for Kafka and its schema registry.
        module(
            "LocalBroker", ["OrchestraCore", deque, heap, grdb, grdbSQLite, lifecycle, logging, metrics, nio, nioPosix]),
        module("LocalRegistry", ["OrchestraAvro", "OrchestraCore", grdb, hummingbird, lifecycle, logging, nio]),

        // The runtime.
        module("Records", ["OrchestraAvro", "OrchestraCore"]),
        module(
            "Transport",
            [
                "OrchestraCompression", "OrchestraDigest", "OrchestraCore", "OrchestraTLS", deque, lifecycle, logging,
                metrics, nio, nioPosix,
            ]),
        .target(
            name: "OrchestraMembershipNetwork",
            dependencies: [
                "OrchestraMembership", "OrchestraCore", "OrchestraSeededRandom", "OrchestraTransport", coreMetrics,
                lifecycle, logging, metrics,
                nio,
                nioPosix,
            ], path: "Sources/Membership/Network", swiftSettings: settings),
        module(
            "Silo",
            [
                "OrchestraAvro", "OrchestraCompression", "OrchestraEventLog", "OrchestraCore", "OrchestraDigest",
                "OrchestraPlacement", "OrchestraRecords", "OrchestraSeededRandom", deque, heap, lifecycle, logging,
                metrics,
            ]),
        module(
            "Agents",
            [
                "OrchestraAvro", "OrchestraDigest", "OrchestraEventLog", "OrchestraHTTPClient", "OrchestraCore",
                "OrchestraRecords", "OrchestraSilo", deque, lifecycle, logging, metrics, subprocess, tracing,
            ]),
        // The page that gateways serve; Clang puts its files into the binary.
        .target(name: "OrchestraPage", path: "Sources/Page", exclude: ["www"]),
        module(
            "Gateway",
            [
                "OrchestraAgents", "OrchestraAvro", "OrchestraDigest", "OrchestraEventLog", "OrchestraCore",
                "OrchestraPage", "OrchestraRecords", "OrchestraSilo", "OrchestraTLS", "OrchestraTransport", deque,
                hummingbird, lifecycle, logging, metrics, nio, nioHTTP1,
            ]),
        library("OrchestraClient", ["OrchestraCore", "OrchestraSilo", "OrchestraTransport", logging]),
        library(
            "OrchestraTesting",
            [
                "OrchestraAgents", "OrchestraAvro", "OrchestraEventLog", "OrchestraCore", "OrchestraRecords",
                "OrchestraSilo", logging,
            ]),
        library(
            "Orchestra",
            [
                "OrchestraAgents", "OrchestraAvro", "OrchestraEventLog", "OrchestraGateway", "OrchestraHTTPClient",
                "OrchestraLocalBroker", "OrchestraLocalRegistry",
                "OrchestraClient", "OrchestraCore", "OrchestraMembership", "OrchestraMembershipNetwork",
                "OrchestraPlacement", "OrchestraRecords", "OrchestraSilo", "OrchestraTLS", "OrchestraTransport",
                argumentParser, configuration, coreMetrics, lifecycle, logging, tracing, unixSignals,
            ]),
        .executableTarget(name: "OrchestraCommand", dependencies: ["Orchestra"], swiftSettings: settings),
        .executableTarget(
            name: "TransportBenchmark",
            dependencies: [
                "Orchestra", "OrchestraCore", "OrchestraPlacement", "OrchestraTransport", lifecycle, logging, nio,
                nioPosix,
            ],
            path: "Benchmarks/TransportBenchmark", swiftSettings: settings),
        .executableTarget(
            name: "StreamBenchmark", dependencies: ["OrchestraAvro", "Orchestra", "OrchestraCore"],
            path: "Benchmarks/StreamBenchmark", exclude: ["Schemas"], swiftSettings: settings),
        .executableTarget(
            name: "AvroBenchmark",
            dependencies: ["OrchestraAvro", "OrchestraCAvro", "OrchestraCore", "OrchestraRecords"],
            path: "Benchmarks/AvroBenchmark", swiftSettings: settings),

        // Fuzzers; that of the broker in debug builds only.
        .target(name: "OrchestraFuzzSupport", path: "Tests/Fuzz/FuzzSupport", swiftSettings: settings),
        .executableTarget(
            name: "broker-fuzz",
            dependencies: [
                "OrchestraFuzzSupport", "OrchestraLocalBroker", "OrchestraCore", "OrchestraSeededRandom", logging, nio,
            ],
            path: "Tests/Fuzz/BrokerFuzz", swiftSettings: settings),
        .executableTarget(
            name: "peer-fuzz",
            dependencies: [
                "OrchestraFuzzSupport", "OrchestraMembership", "OrchestraCore", "OrchestraSeededRandom",
                "OrchestraTransport", nio,
            ],
            path: "Tests/Fuzz/PeerFuzz", swiftSettings: settings),

        // The application of the chaos tests, and the load that they put on its grains.
        .executableTarget(
            name: "chaos-orchestra",
            dependencies: [
                "Orchestra", "OrchestraCore", "OrchestraSeededRandom", "OrchestraTransport", argumentParser, logging,
            ],
            path: "Tests/Chaos/Grains", swiftSettings: settings),

        .executableTarget(
            name: "membership-sim",
            dependencies: ["OrchestraMembership", "OrchestraSeededRandom", "OrchestraSimulation"],
            path: "Benchmarks/MembershipSimulation", swiftSettings: settings),

        .executableTarget(
            name: "placement-sim", dependencies: ["OrchestraPlacement", "OrchestraSeededRandom"],
            path: "Benchmarks/PlacementSimulation", swiftSettings: settings),
        // For tests.
        .target(
            name: "OrchestraOwnershipSimulation",
            dependencies: [
                "OrchestraAvro", "OrchestraEventLog", "OrchestraMembership", "OrchestraCore", "OrchestraPlacement",
                "OrchestraRecords", "OrchestraSeededRandom", "OrchestraSilo",
                "OrchestraSimulation", logging,
            ], path: "Tests/OwnershipSimulation", swiftSettings: settings),
        .executableTarget(
            name: "ownership-sim", dependencies: ["OrchestraOwnershipSimulation"],
            path: "Benchmarks/OwnershipSimulation",
            swiftSettings: settings),
        .target(name: "OrchestraCertificates", path: "Tests/Certificates", swiftSettings: settings),

        tests("MembershipTests", ["OrchestraMembership", "OrchestraSeededRandom"]),
        tests(
            "MembershipNetworkTests",
            [
                "OrchestraMembership", "OrchestraMembershipNetwork", "OrchestraCore", "OrchestraTransport", coreMetrics,
                lifecycle, logging,
                metricsTestKit, nio,
            ]),
        tests(
            "SimulationTests",
            ["OrchestraMembership", "OrchestraOwnershipSimulation", "OrchestraSeededRandom", "OrchestraSimulation"]),
        tests("OrchestraCoreTests", ["OrchestraCore"]),
        tests("PlacementTests", ["OrchestraCore", "OrchestraPlacement", "OrchestraSeededRandom"]),
        tests("DigestTests", ["OrchestraDigest"]),
        tests("TLSTests", ["OrchestraCOpenSSL", "OrchestraCertificates", "OrchestraTLS", nio, nioEmbedded]),
        tests(
            "AvroTests",
            [
                "OrchestraAvro", "OrchestraCompression", "OrchestraHTTPClient", "OrchestraCore", "OrchestraRecords",
                "OrchestraSeededRandom",
            ]),
        tests(
            "EventLogTests",
            [
                "OrchestraCRdKafka", "OrchestraEventLog", "OrchestraLocalBroker", "OrchestraCore", coreMetrics, grdb,
                logging, metricsTestKit,
            ]),
        tests(
            "LocalBrokerTests",
            ["OrchestraLocalBroker", "OrchestraCore", "OrchestraSeededRandom", deque, grdb, logging, nio, nioPosix]),
        tests(
            "LocalRegistryTests",
            ["OrchestraAvro", "OrchestraHTTPClient", "OrchestraLocalRegistry", grdb, lifecycle, logging]),
        tests(
            "TransportTests",
            [
                "OrchestraCertificates", "OrchestraCore", "OrchestraSeededRandom", "OrchestraTransport", lifecycle,
                logging, nio, nioPosix,
            ]),
        tests(
            "SiloTests",
            [
                "OrchestraAvro", "OrchestraEventLog", "OrchestraHTTPClient", "OrchestraLocalBroker",
                "OrchestraLocalRegistry", "OrchestraCore", "OrchestraTesting",
                "OrchestraPlacement", "OrchestraRecords", "OrchestraSeededRandom", "OrchestraSilo", grdb, lifecycle,
                logging,
            ], exclude: ["WrittenData"]),
        tests("OrchestraTestingTests", ["OrchestraTesting"]),
        tests(
            "AgentsTests",
            [
                "OrchestraAgents", "OrchestraAvro", "OrchestraEventLog", "OrchestraHTTPClient", "OrchestraLocalBroker",
                "OrchestraLocalRegistry", "OrchestraCore", "OrchestraRecords",
                "OrchestraSeededRandom", lifecycle, logging, metricsTestKit, nio, nioPosix,
            ]),
        tests(
            "GatewayTests",
            [
                "OrchestraAvro", "OrchestraCOpenSSL", "OrchestraCertificates", "OrchestraDigest", "OrchestraEventLog",
                "OrchestraGateway", "OrchestraHTTPClient", "OrchestraLocalBroker",
                "OrchestraLocalRegistry", "OrchestraCore", "OrchestraRecords",
                "OrchestraSeededRandom", "OrchestraSilo", "OrchestraTesting", "OrchestraTLS", "OrchestraTransport",
                hummingbird, lifecycle, logging, nio, nioEmbedded, nioPosix,
            ]),
        tests(
            "OrchestraTests",
            [
                "OrchestraAgents", "OrchestraHTTPClient", "Orchestra", "OrchestraCore", "OrchestraRecords",
                "OrchestraSilo", "OrchestraTransport", argumentParser,
                coreMetrics, lifecycle, logging,
            ]),
        tests(
            "ClusterTests", ["OrchestraHTTPClient", "OrchestraCommand"],
            exclude: ["ledger.py", "metrics.py", "poison.py"]),
    ],
    swiftLanguageModes: [.v6]
)
