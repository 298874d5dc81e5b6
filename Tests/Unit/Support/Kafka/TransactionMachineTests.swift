import OrchestraCRdKafka
import Testing

@testable import OrchestraKafka

struct TransactionMachineTests {
    private let fenced = CallFailure(code: RD_KAFKA_RESP_ERR__FENCED, message: "fenced", isFatal: true)
    private let abortable = CallFailure(
        code: RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, message: "abort", requiresAbort: true)
    private let retriable = CallFailure(code: RD_KAFKA_RESP_ERR__TIMED_OUT, message: "again", isRetriable: true)
    private let odd = CallFailure(code: RD_KAFKA_RESP_ERR__STATE, message: "odd")

    private func machine(_ phases: TransactionMachine.Phase...) -> TransactionMachine {
        var machine = TransactionMachine(transactionalID: "id")
        for phase in phases { machine.enter(phase) }
        return machine
    }

    /// Passes a failure to a state machine. Returns the kind of the resulting error, or `nil` if the call is retried.
    private func report(
        _ machine: inout TransactionMachine, _ failure: CallFailure, canRetry: Bool = true, allDelivered: Bool = true
    ) -> KafkaError.Kind? {
        let error = KafkaError(code: failure.code, context: "test")
        switch machine.failed(failure, error: error, canRetry: canRetry, allDelivered: allDelivered) {
        case .retry: return nil
        case .abort(let error): return error.kind
        case .stop(let error): return error.kind
        }
    }

    @Test func initializationCanBeRetriedAfterTimeout() {
        var machine = machine(.initializing)
        #expect(report(&machine, retriable) == nil)
        #expect(machine.phase == .initializing)
        #expect(report(&machine, retriable, canRetry: false) == .timedOut)
        #expect(machine.phase == .created)
    }

    @Test func abortedTransactionCanBeRetried() {
        var machine = machine(.initializing, .ready, .inTransaction)
        #expect(report(&machine, abortable) == .abortable)
        #expect(machine.phase == .aborting)
        machine.enter(.ready)
        #expect(machine.errorIfNotReady() == nil)
    }

    @Test func timeoutBeforeCommitAborts() {
        var machine = machine(.initializing, .ready, .inTransaction)
        #expect(report(&machine, retriable) == nil)
        #expect(report(&machine, retriable, canRetry: false) == .abortable)
        #expect(machine.phase == .aborting)
    }

    @Test func beginCanBeRetried() {
        var machine = machine(.initializing, .ready)
        #expect(report(&machine, retriable) == nil)
        #expect(report(&machine, retriable, canRetry: false) == .abortable)
        #expect(machine.phase == .ready)
    }

    @Test func fencingBeforeCommitIsDefiniteFailure() {
        var machine = machine(.initializing, .ready, .inTransaction)
        #expect(report(&machine, fenced) == .fenced)
        #expect(machine.phase == .fenced)
        #expect(machine.errorIfNotReady()?.kind == .fenced)
    }

    @Test func fencingDuringCommitHasUnknownOutcomeIfAllRecordsWereDelivered() {
        var machine = machine(.initializing, .ready, .inTransaction, .committing)
        #expect(report(&machine, fenced) == .outcomeUnknown)
        #expect(machine.phase == .fenced)
        machine = self.machine(.initializing, .ready, .inTransaction, .committing)
        #expect(report(&machine, fenced, allDelivered: false) == .fenced)
    }

    @Test func commitTimeoutHasUnknownOutcome() {
        var machine = machine(.initializing, .ready, .inTransaction, .committing)
        #expect(report(&machine, retriable) == nil)
        #expect(report(&machine, retriable, canRetry: false) == .outcomeUnknown)
        #expect(machine.phase == .fatal)
        #expect(machine.errorIfNotReady()?.kind == .fatal)
    }

    @Test func unclassifiedErrorIsFatal() {
        var machine = machine(.initializing, .ready, .inTransaction)
        #expect(report(&machine, odd) == .fatal)
        #expect(machine.phase == .fatal)
        machine.enter(.closed)
        #expect(machine.errorIfNotReady()?.kind == .closed)
    }

    @Test func oversizedRecordIsReportedAsTooLargeInsteadOfAbortable() {
        var machine = machine(.initializing, .ready, .inTransaction)
        let large = CallFailure(code: RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, message: "large", requiresAbort: true)
        #expect(report(&machine, large) == .tooLarge)
        #expect(machine.phase == .aborting)
    }
}
