/// Chooses the environment variables that the process of an MCP server receives from its worker.
///
/// A secret can have any name, so the process gets only the variables that are known to be harmless and those that its
/// command names.
enum ServerEnvironment {
    /// The variables that most programs need. Proxy settings are left out, because they can contain a password.
    private static let basicNames: Set<String> = [
        "HOME", "LANG", "LC_ALL", "LC_CTYPE", "LOGNAME", "PATH", "SHELL", "SSL_CERT_DIR", "SSL_CERT_FILE", "TERM",
        "TMPDIR", "TZ", "USER",
    ]

    /// Returns the basic variables, and those that the command line refers to as `$NAME` or `${NAME}`.
    static func variables(for command: String, from worker: [String: String]) -> [String: String] {
        var names = basicNames
        for reference in command.matches(of: #/\$\{?([A-Za-z_][A-Za-z0-9_]*)/#) {
            names.insert(String(reference.output.1))
        }
        return worker.filter { names.contains($0.key) }
    }
}
