import OrchestraCore

/// The join phase of a rebalance, in which the group collects the members of the next generation.
extension ConsumerGroup {
    mutating func join(
        _ request: JoinRequest, token: RequestToken, uniqueSuffix: String, now: Timestamp,
        directives: inout [GroupDirective]
    ) {
        func reject(_ error: KafkaErrorCode) {
            directives.append(.respondToJoin(token, JoinResult(error: error, memberID: request.memberID)))
        }
        guard supports(request.protocolType, request.protocols) else {
            return reject(.inconsistentGroupProtocol)
        }
        guard fitsSizeLimit(for: request) else { return reject(.groupMaximumSizeReached) }
        if request.memberID.isEmpty {
            let prefix = request.instanceID ?? request.clientID
            let memberID = "\(prefix)-\(uniqueSuffix)"
            if let instanceID = request.instanceID, let index = index(ofInstance: instanceID) {
                return replaceStatic(
                    index, by: memberID, request: request, token: token, now: now, directives: &directives)
            }
            guard members.count + pendingMemberIDs.count < configuration.maximumMembers else {
                return reject(.groupMaximumSizeReached)
            }
            if request.instanceID == nil, request.requiresKnownMemberID {
                pendingMemberIDs[memberID] = now.advanced(by: request.sessionTimeout)
                directives.append(.respondToJoin(token, JoinResult(error: .memberIDRequired, memberID: memberID)))
                return
            }
            return add(memberID, request: request, token: token, now: now, directives: &directives)
        }
        if request.instanceID == nil, pendingMemberIDs.removeValue(forKey: request.memberID) != nil {
            return add(request.memberID, request: request, token: token, now: now, directives: &directives)
        }
        switch member(request.memberID, instanceID: request.instanceID) {
        case .failure(let error): reject(error)
        case .success(let index): rejoin(index, request: request, token: token, now: now, directives: &directives)
        }
    }

    /// Returns whether the group's subscriptions stay within the size limit if this request replaces the member's
    /// current subscription.
    private func fitsSizeLimit(for request: JoinRequest) -> Bool {
        let others = members.reduce(0) { sum, member in
            let isSame =
                request.instanceID.map { member.instanceID == $0 } ?? (member.memberID == request.memberID)
            return isSame ? sum : sum + member.protocols.subscriptionBytes
        }
        return others + request.subscriptionBytes <= configuration.maximumGroupBytes
    }

    private mutating func add(
        _ memberID: String, request: JoinRequest, token: RequestToken, now: Timestamp,
        directives: inout [GroupDirective]
    ) {
        if members.isEmpty {
            protocolType = request.protocolType
            leaderID = memberID
        }
        members.append(
            Member(
                memberID: memberID, instanceID: request.instanceID, clientID: request.clientID,
                clientHost: request.clientHost, sessionTimeout: request.sessionTimeout,
                rebalanceTimeout: request.rebalanceTimeout, protocols: request.protocols,
                sessionDeadline: now.advanced(by: request.sessionTimeout), heldJoin: token))
        if case .preparingRebalance(var joinPhase) = state {
            joinPhase.hasNewMember = true
            state = .preparingRebalance(joinPhase)
        }
        rebalanceOrContinue(now: now, directives: &directives)
    }

    private mutating func rejoin(
        _ index: Int, request: JoinRequest, token: RequestToken, now: Timestamp, directives: inout [GroupDirective]
    ) {
        let isUnchanged = members[index].protocols == request.protocols
        switch state {
        case .empty:
            directives.append(.respondToJoin(token, JoinResult(error: .unknownMemberID, memberID: request.memberID)))
        case .completingRebalance where isUnchanged,
            .stable where isUnchanged && members[index].memberID != leaderID:
            // The member lost the response or reconnected, so the current generation remains valid.
            touch(index, now: now)
            directives.append(.respondToJoin(token, joinResult(for: members[index])))
        case .preparingRebalance, .completingRebalance, .stable:
            update(index, request: request, token: token, now: now, directives: &directives)
            rebalanceOrContinue(now: now, directives: &directives)
        }
    }

    private mutating func update(
        _ index: Int, request: JoinRequest, token: RequestToken, now: Timestamp, directives: inout [GroupDirective]
    ) {
        if let earlier = members[index].heldJoin {
            directives.append(
                .respondToJoin(earlier, JoinResult(error: .rebalanceInProgress, memberID: members[index].memberID)))
        }
        members[index].heldJoin = token
        members[index].protocols = request.protocols
        members[index].sessionTimeout = request.sessionTimeout
        members[index].rebalanceTimeout = request.rebalanceTimeout
        members[index].clientID = request.clientID
        members[index].clientHost = request.clientHost
        touch(index, now: now)
    }

    /// Gives a restarted static member a new member ID and fences the old ID.
    ///
    /// In a stable group, the member keeps its assignment and no rebalance is needed.
    private mutating func replaceStatic(
        _ index: Int, by memberID: String, request: JoinRequest, token: RequestToken, now: Timestamp,
        directives: inout [GroupDirective]
    ) {
        let oldID = members[index].memberID
        if let held = members[index].heldJoin {
            members[index].heldJoin = nil
            directives.append(.respondToJoin(held, JoinResult(error: .fencedInstanceID, memberID: oldID)))
        }
        if let held = members[index].heldSync {
            members[index].heldSync = nil
            directives.append(.respondToSync(held, SyncResult(error: .fencedInstanceID)))
        }
        members[index].memberID = memberID
        let wasLeader = leaderID == oldID
        if wasLeader { leaderID = memberID }
        update(index, request: request, token: token, now: now, directives: &directives)
        guard case .stable = state, selectProtocol() == protocolName else {
            return rebalanceOrContinue(now: now, directives: &directives)
        }
        members[index].heldJoin = nil
        directives.append(.persistGroup(row))
        var result = joinResult(for: members[index])
        if wasLeader, request.supportsSkippingAssignment {
            result.skipAssignment = true
        } else if wasLeader {
            // Before v9, the only way to stop the new leader from computing an assignment is to report the old member
            // ID as the leader.
            result.leaderID = oldID
            result.members = []
        }
        directives.append(.respondToJoin(token, result))
    }

    private func joinResult(for member: Member) -> JoinResult {
        var result = JoinResult(
            error: .none, generation: generation, protocolType: protocolType, protocolName: protocolName,
            leaderID: leaderID ?? "", memberID: member.memberID)
        if member.memberID == leaderID {
            result.members = members.map {
                JoinResult.Member(
                    memberID: $0.memberID, instanceID: $0.instanceID, metadata: $0.metadata(for: protocolName))
            }
        }
        return result
    }

    // MARK: - Rebalance

    /// Starts a rebalance unless a join phase is in progress, and then checks whether the join phase is complete.
    mutating func rebalanceOrContinue(now: Timestamp, directives: inout [GroupDirective]) {
        switch state {
        case .preparingRebalance:
            break
        case .empty:
            let delay = min(configuration.initialRebalanceDelay, rebalanceTimeout)
            state = .preparingRebalance(
                JoinPhase(deadline: now.advanced(by: delay), remainingDelay: rebalanceTimeout - delay))
        case .completingRebalance, .stable:
            for index in members.indices {
                members[index].assignment = []
                members[index].isAwaitingSync = false
                guard let held = members[index].heldSync else { continue }
                members[index].heldSync = nil
                touch(index, now: now)
                directives.append(.respondToSync(held, SyncResult(error: .rebalanceInProgress)))
            }
            state = .preparingRebalance(JoinPhase(deadline: now.advanced(by: rebalanceTimeout), remainingDelay: nil))
        }
        syncDeadline = nil
        tryCompleteJoin(now: now, directives: &directives)
    }

    /// Starts the next generation if all members have joined or the join phase has timed out.
    mutating func tryCompleteJoin(now: Timestamp, directives: inout [GroupDirective]) {
        guard case .preparingRebalance(var joinPhase) = state else { return }
        let hasTimedOut = now >= joinPhase.deadline
        if let remaining = joinPhase.remainingDelay {
            guard hasTimedOut else { return }
            if joinPhase.hasNewMember, remaining > .zero {
                let delay = min(configuration.initialRebalanceDelay, remaining)
                joinPhase.hasNewMember = false
                joinPhase.remainingDelay = remaining - delay
                joinPhase.deadline = now.advanced(by: delay)
                state = .preparingRebalance(joinPhase)
                guard delay <= .zero else { return }
            }
        } else {
            let isComplete = pendingMemberIDs.isEmpty && members.allSatisfy { $0.heldJoin != nil }
            guard isComplete || hasTimedOut else { return }
        }
        completeJoin(now: now, directives: &directives)
    }

    private mutating func completeJoin(now: Timestamp, directives: inout [GroupDirective]) {
        // Static members that did not rejoin stay in the group until their session expires.
        members.removeAll { $0.heldJoin == nil && $0.instanceID == nil }
        guard !members.isEmpty else {
            advanceGeneration()
            protocolName = nil
            leaderID = nil
            state = .empty(since: now)
            directives.append(.persistGroup(row))
            return
        }
        guard let firstJoined = members.first(where: { $0.heldJoin != nil }) else {
            // Only static members that have not rejoined remain, so there is no candidate for leader. Wait until they
            // rejoin or their sessions expire.
            state = .preparingRebalance(JoinPhase(deadline: now.advanced(by: rebalanceTimeout), remainingDelay: nil))
            return
        }
        advanceGeneration()
        if !members.contains(where: { $0.memberID == leaderID && $0.heldJoin != nil }) {
            leaderID = firstJoined.memberID
        }
        protocolName = selectProtocol()
        state = .completingRebalance
        syncDeadline = now.advanced(by: rebalanceTimeout)
        for index in members.indices {
            members[index].assignment = []
            members[index].isAwaitingSync = true
            guard let token = members[index].heldJoin else { continue }
            members[index].heldJoin = nil
            touch(index, now: now)
            directives.append(.respondToJoin(token, joinResult(for: members[index])))
        }
    }

    private mutating func advanceGeneration() {
        generation = generation == .max ? 1 : generation + 1
    }
}
