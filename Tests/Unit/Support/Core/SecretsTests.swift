import OrchestraCore
import Testing

@Suite struct SecretsTests {
    @Test func redactsRegisteredSecrets() {
        let secrets = Secrets()
        secrets.register("sk-test/0123456789abcdefghij")
        secrets.register("short")
        secrets.registerCredentials(inURLs: "run https://ada:correct-horse@host/v1?api-version=2024-10-21&key=battery")
        let cases = [
            "key sk-test/0123456789abcdefghij, twice sk-test/0123456789abcdefghij": "key (secret), twice (secret)",
            // A partial match would reveal to a caller how much of a guess is right.
            "guess sk-test/0123456789a": "guess sk-test/0123456789a",
            "?k=sk-test%2F0123456789abcdefghij": "?k=(secret)", "correct-horse battery": "(secret) (secret)",
            "a short text about 2024-10-21": "a short text about 2024-10-21",
        ]
        for (text, expected) in cases { #expect(secrets.redacting(text) == expected) }
    }

    @Test(arguments: [
        ("https://ada:p/w@host:8081/a", "https://(secret)@host:8081/a"),
        ("http://host/a?token=t#f", "http://host/a?(secret)"),
        ("http://host/?user=a@b&key=k", "http://(secret)"), ("ada:pw@host", "(secret)@host"),
        ("host:9092", "host:9092"),
    ])
    func credentialsInURLsAreHidden(text: String, shown: String) {
        #expect(Secrets.hidingCredentials(in: text) == shown)
    }
}
