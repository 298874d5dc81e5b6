import OrchestraCore
import Testing

@testable import OrchestraWorkflows

@Suite struct WorkflowAccessTests {
    @Test func resumingTheForkOfANamesakesScheduleDoesNotRestoreTheUsersMemory() throws {
        let token = Caller(tenant: "acme", user: "boss")
        let key = token.changing { $0.authentication = .key }
        var fork = WorkflowAccess(owner: key, requesters: token.requesters, copiedUsers: [])
        #expect(try !fork.identity(takenOverBy: key).fields.hasForeignInput)

        try fork.recordFork(ofWorkOf: token.ownerID)
        #expect(try fork.identity(takenOverBy: key).fields.hasForeignInput)
    }
}
