// swift-tools-version:6.2
import PackageDescription

// The examples are a separate package, like any application. Your package can use a URL instead of a path:
// .package(url: "https://…/orchestra", branch: "main")
let orchestra = Target.Dependency.product(name: "Orchestra", package: "orchestra")
let testing = Target.Dependency.product(name: "OrchestraTesting", package: "orchestra")
let postgres = Target.Dependency.product(name: "OrchestraPostgres", package: "orchestra")
let webSocket = Target.Dependency.product(name: "OrchestraWebSocket", package: "orchestra")

let package = Package(
    name: "examples",
    platforms: [.macOS(.v26)],
    products: [
        .executable(name: "counter", targets: ["Counter"]),
        .executable(name: "article", targets: ["Article"]),
        .executable(name: "desk", targets: ["Desk"]),
        .executable(name: "incident", targets: ["Incident"]),
        .executable(name: "support-desk", targets: ["SupportDesk"]),
    ],
    dependencies: [.package(name: "orchestra", path: "..")],
    targets: [
        .executableTarget(name: "Counter", dependencies: [orchestra]),
        .executableTarget(name: "Article", dependencies: [orchestra]),
        .executableTarget(name: "Desk", dependencies: [orchestra]),
        .executableTarget(name: "Incident", dependencies: [orchestra], exclude: ["README.md", "runbooks"]),
        .executableTarget(name: "SupportDesk", dependencies: [orchestra]),
        // The code of the documentation. scripts/check-docs verifies that the two match.
        .target(name: "Guides", dependencies: [orchestra, testing, postgres, webSocket]),
        .testTarget(name: "CounterTests", dependencies: ["Counter", testing]),
        .testTarget(name: "ArticleTests", dependencies: ["Article", testing]),
        .testTarget(name: "DeskTests", dependencies: ["Desk", testing]),
        .testTarget(name: "IncidentTests", dependencies: ["Incident", testing]),
        .testTarget(name: "SupportDeskTests", dependencies: ["SupportDesk", testing]),
    ]
)
