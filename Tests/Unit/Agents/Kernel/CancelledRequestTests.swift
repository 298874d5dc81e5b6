import OrchestraModels
import Testing

@testable import OrchestraKernel

/// Tests what a request that ends early counts against a budget.
@Suite struct CancelledRequestTests {
    private let request = ChatRequest(messages: [.user("Hello.")], settings: ExecutionSettings(maxTokens: 1_000))

    @Test func outputThatHasNotArrivedIsEstimatedByTime() {
        #expect(request.estimatedOutputTokens(receivedBytes: 0, after: .seconds(3)) == 300)
    }

    @Test func outputThatHasArrivedCountsEvenIfItWasFast() {
        #expect(request.estimatedOutputTokens(receivedBytes: 500 * TokenEstimate.bytesPerToken, after: .zero) == 500)
    }

    @Test func theEstimateNeverExceedsTheReservation() {
        #expect(request.estimatedOutputTokens(receivedBytes: 0, after: .seconds(3_600)) == 1_000)
    }
}
