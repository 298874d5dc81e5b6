import Orchestra

/// The `orchestra` executable, which contains the built-in grains, workflows and agents, and a sample.
@main
struct OrchestraCommand: OrchestraApplication {
    static let application = Sample.application
}
