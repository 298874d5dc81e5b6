import OrchestraTestSupport
import Testing

@testable import OrchestraKafka

struct ClientConfigurationTests {
    private func failure(_ properties: [String: String], servers: String = "127.0.0.1:1") -> KafkaError? {
        let configuration = KafkaConfiguration(bootstrapServers: servers, clientID: "c", properties: properties)
        return #expect(throws: KafkaError.self) { _ = try Producer(configuration, logger: quiet) }
    }

    @Test func errorNamesUnknownProperty() {
        let error = failure(["linger.sm": "5"])
        #expect(error?.kind == .badConfiguration)
        #expect(error?.message.contains("linger.sm") == true)
    }

    @Test func errorIncludesInvalidValue() {
        let error = failure(["security.protocol": "secure"])
        #expect(error?.kind == .badConfiguration)
        #expect(error?.message.contains("security.protocol") == true)
        #expect(error?.message.contains("\"secure\"") == true)
    }

    @Test func rejectsReservedPropertyWithReason() {
        let error = failure(["acks": "1"])
        #expect(error?.message.contains("acks") == true)
        #expect(error?.message.contains("all replicas") == true)
    }

    @Test func errorOmitsSecrets() {
        let error = failure(["ssl.key.password": "hunter2", "sasl.kerberos.min.time.before.relogin": "x"])
        #expect(error?.description.contains("hunter2") == false)
    }

    @Test func rejectsEmptyBootstrapServers() {
        #expect(failure([:], servers: " ")?.kind == .badConfiguration)
    }
}
