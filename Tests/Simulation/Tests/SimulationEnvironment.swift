#if canImport(Glibc)
    import Glibc
#elseif canImport(Musl)
    import Musl
#else
    import Darwin
#endif

/// The environment variables that configure simulation runs.
enum SimulationEnvironment {
    static func number(_ name: String) -> UInt64? { getenv(name).flatMap { UInt64(String(cString: $0)) } }

    /// The commit of the working copy, read from the CI environment or from `.git`.
    static var commit: String {
        if let commit = getenv("GITHUB_SHA") ?? getenv("CI_COMMIT_SHA") { return String(cString: commit) }
        return CommitReader.current ?? "unknown"
    }
}
