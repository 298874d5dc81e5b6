import OrchestraCore

/// The sync phase of a rebalance, which distributes the assignment. Also handles heartbeats, leaving and eviction.
extension ConsumerGroup {
    mutating func sync(
        _ request: SyncRequest, token: RequestToken, now: Timestamp, directives: inout [GroupDirective]
    ) {
        let index: Int
        switch member(request.memberID, instanceID: request.instanceID) {
        case .failure(let error):
            directives.append(.respondToSync(token, SyncResult(error: error)))
            return
        case .success(let found):
            index = found
        }
        if let error = syncError(request) {
            directives.append(.respondToSync(token, SyncResult(error: error)))
            return
        }
        members[index].isAwaitingSync = false
        touch(index, now: now)
        if case .stable = state {
            directives.append(.respondToSync(token, syncResult(for: members[index])))
        } else {
            if let earlier = members[index].heldSync {
                directives.append(.respondToSync(earlier, SyncResult(error: .rebalanceInProgress)))
            }
            members[index].heldSync = token
            if request.memberID == leaderID {
                assign(request.assignments, now: now, directives: &directives)
            }
        }
        if members.allSatisfy({ !$0.isAwaitingSync }) { syncDeadline = nil }
    }

    private func syncError(_ request: SyncRequest) -> KafkaErrorCode? {
        guard request.generation == generation else { return .illegalGeneration }
        if let type = request.protocolType, type != protocolType { return .inconsistentGroupProtocol }
        if let name = request.protocolName, name != protocolName { return .inconsistentGroupProtocol }
        let assigned = request.assignments.reduce(0) { $0 + $1.value.count }
        guard assigned <= configuration.maximumGroupBytes else { return .policyViolation }
        return switch state {
        case .empty: .unknownMemberID
        case .preparingRebalance: .rebalanceInProgress
        case .completingRebalance, .stable: nil
        }
    }

    private mutating func assign(
        _ assignments: [String: [UInt8]], now: Timestamp, directives: inout [GroupDirective]
    ) {
        for index in members.indices {
            members[index].assignment = assignments[members[index].memberID] ?? []
        }
        state = .stable
        directives.append(.persistGroup(row))
        for index in members.indices {
            guard let held = members[index].heldSync else { continue }
            members[index].heldSync = nil
            touch(index, now: now)
            directives.append(.respondToSync(held, syncResult(for: members[index])))
        }
    }

    private func syncResult(for member: Member) -> SyncResult {
        SyncResult(
            error: .none, protocolType: protocolType, protocolName: protocolName, assignment: member.assignment)
    }

    mutating func heartbeat(_ membership: GroupMembership, now: Timestamp) -> KafkaErrorCode {
        switch member(membership.memberID, instanceID: membership.instanceID) {
        case .failure(let error):
            return error
        case .success(let index):
            guard membership.generation == generation else { return .illegalGeneration }
            touch(index, now: now)
            if case .preparingRebalance = state { return .rebalanceInProgress }
            return .none
        }
    }

    /// Checks whether a client with this membership may commit offsets, and returns `.none` if it may.
    mutating func admitCommit(
        _ membership: GroupMembership, isTransactional: Bool, now: Timestamp
    ) -> KafkaErrorCode {
        if membership.generation < 0, isEmpty { return .none }
        let isMember = membership.generation >= 0 || !membership.memberID.isEmpty || membership.instanceID != nil
        guard isMember else {
            return isTransactional ? .none : .illegalGeneration
        }
        switch member(membership.memberID, instanceID: membership.instanceID) {
        case .failure(let error):
            return error
        case .success(let index):
            guard membership.generation == generation else { return .illegalGeneration }
            if case .completingRebalance = state, !isTransactional { return .rebalanceInProgress }
            touch(index, now: now)
            return .none
        }
    }

    mutating func leave(
        _ leaving: LeavingMember, now: Timestamp, directives: inout [GroupDirective]
    ) -> KafkaErrorCode {
        if leaving.instanceID == nil, pendingMemberIDs.removeValue(forKey: leaving.memberID) != nil {
            tryCompleteJoin(now: now, directives: &directives)
            return .none
        }
        let found: Result<Int, KafkaErrorCode>
        if leaving.memberID.isEmpty, let instanceID = leaving.instanceID {
            found = index(ofInstance: instanceID).map { .success($0) } ?? .failure(.unknownMemberID)
        } else {
            found = member(leaving.memberID, instanceID: leaving.instanceID)
        }
        switch found {
        case .failure(let error):
            return error
        case .success(let index):
            remove(index, directives: &directives)
            rebalanceOrContinue(now: now, directives: &directives)
            return .none
        }
    }

    private mutating func remove(_ index: Int, directives: inout [GroupDirective]) {
        let member = members.remove(at: index)
        if let held = member.heldJoin {
            directives.append(
                .respondToJoin(held, JoinResult(error: .unknownMemberID, memberID: member.memberID)))
        }
        if let held = member.heldSync {
            directives.append(.respondToSync(held, SyncResult(error: .unknownMemberID)))
        }
        if leaderID == member.memberID {
            leaderID = (members.first { $0.heldJoin != nil } ?? members.first)?.memberID
        }
    }

    /// Evicts members whose session has expired or that did not send SyncGroup in time, and completes a join phase that
    /// has timed out.
    mutating func expire(now: Timestamp, directives: inout [GroupDirective]) {
        pendingMemberIDs = pendingMemberIDs.filter { $0.value > now }
        let hasSyncTimedOut = syncDeadline.map { $0 <= now } ?? false
        if hasSyncTimedOut { syncDeadline = nil }
        let expired = members.filter { member in
            (!member.isHeld && member.sessionDeadline <= now) || (hasSyncTimedOut && member.isAwaitingSync)
        }
        for member in expired {
            if let index = index(of: member.memberID) { remove(index, directives: &directives) }
        }
        if expired.isEmpty {
            tryCompleteJoin(now: now, directives: &directives)
        } else {
            rebalanceOrContinue(now: now, directives: &directives)
        }
    }
}
