import OrchestraCore

/// Manages the membership (``ConsumerGroup``) and the committed offsets (``GroupOffsets``) of all consumer groups.
///
/// The coordinator is a value type that performs no I/O. Its methods return directives, which describe the rows to
/// store and the responses to send. The caller passes in the current time, which must come from a single clock that
/// never moves backward, and calls ``expire(now:)`` at ``nextDeadline``. A group that has neither members nor offsets
/// is removed.
struct GroupCoordinator: Sendable {
    struct Configuration: Sendable {
        /// The time that a new group waits for more members after the first one joins
        /// (`group.initial.rebalance.delay.ms`).
        var initialRebalanceDelay: Duration = .milliseconds(50)
        /// The shortest session timeout that a member may request (`group.min.session.timeout.ms`).
        var minimumSessionTimeout: Duration = .seconds(1)
        /// The longest session timeout that a member may request (`group.max.session.timeout.ms`).
        var maximumSessionTimeout: Duration = .seconds(30 * 60)
        /// The maximum number of members in a group (`group.max.size`).
        var maximumMembers = 1000
        /// The maximum number of groups. Additional groups are rejected with POLICY_VIOLATION.
        var maximumGroups = 100_000
        /// The maximum length of a group ID, client ID, instance ID or protocol name, in bytes.
        var maximumNameBytes = 1024
        /// The maximum number of assignment protocols per member. The limit bounds the cost of comparing each protocol
        /// with those of all other members.
        var maximumProtocols = 32
        /// The maximum size of a member's subscription across all its protocols, in bytes.
        ///
        /// Larger subscriptions are rejected with POLICY_VIOLATION. A thousand topics use about a tenth of the default.
        var maximumSubscriptionBytes = 1 << 20
        /// The maximum total size of a group's subscriptions, in bytes. The same limit applies separately to its
        /// assignments. Both are limited because a group is stored in a single row.
        var maximumGroupBytes = 32 << 20
        /// The maximum size of a committed offset's metadata, in bytes (`offset.metadata.max.bytes`).
        var maximumMetadataBytes = 4096
        /// The time for which an empty group keeps its offsets (`offsets.retention.minutes`).
        var offsetRetention: Duration = .seconds(7 * 24 * 3600)
        /// The interval between checks for expired offsets (`offsets.retention.check.interval.ms`).
        var retentionCheckInterval: Duration = .seconds(600)
    }

    let configuration: Configuration
    private(set) var groups: [String: ConsumerGroup] = [:]
    private(set) var offsets: GroupOffsets
    /// The next time at which ``expire(now:)`` must be called.
    ///
    /// The value can be earlier than necessary, for example after a heartbeat extends a session. It is never too late.
    private(set) var nextDeadline: Timestamp?
    private var nextRetentionCheck: Timestamp

    /// Creates a coordinator from all stored groups, offsets and pending offsets.
    ///
    /// Members of restored groups get a full session timeout, starting at `now`.
    init(
        configuration: Configuration = Configuration(), groups: [GroupRow] = [], offsets: [OffsetRow] = [],
        pendingOffsets: [PendingOffsetRow] = [], now: Timestamp
    ) {
        self.configuration = configuration
        self.offsets = GroupOffsets(committed: offsets, pending: pendingOffsets, now: now)
        nextRetentionCheck = now.advanced(by: configuration.retentionCheckInterval)
        nextDeadline = nextRetentionCheck
        for row in groups {
            self.groups[row.groupID] = ConsumerGroup(restoring: row, configuration: configuration, now: now)
        }
        for groupID in self.offsets.groupIDs where self.groups[groupID] == nil {
            self.groups[groupID] = ConsumerGroup(groupID: groupID, configuration: configuration, now: now)
        }
        for group in self.groups.values { trackDeadline(of: group) }
    }

    // MARK: - Membership

    /// Handles JoinGroup.
    ///
    /// The response is a ``GroupDirective/respondToJoin(_:_:)`` for `token`, which this call or a later call returns.
    ///
    /// - Parameter uniqueSuffix: A new random string, such as a UUID, that is used if the member needs an ID.
    mutating func join(
        _ request: JoinRequest, token: RequestToken, uniqueSuffix: String, now: Timestamp
    ) -> [GroupDirective] {
        func reject(_ error: KafkaErrorCode) -> [GroupDirective] {
            [.respondToJoin(token, JoinResult(error: error, memberID: request.memberID))]
        }
        guard isValidID(request.groupID) else { return reject(.invalidGroupID) }
        if let error = limitError(in: request) { return reject(error) }
        guard request.sessionTimeout >= configuration.minimumSessionTimeout,
            request.sessionTimeout <= configuration.maximumSessionTimeout
        else { return reject(.invalidSessionTimeout) }
        if groups[request.groupID] == nil {
            guard request.memberID.isEmpty else { return reject(.unknownMemberID) }
            guard !request.protocolType.isEmpty, !request.protocols.isEmpty else {
                return reject(.inconsistentGroupProtocol)
            }
            guard groups.count < configuration.maximumGroups else { return reject(.policyViolation) }
            addGroup(request.groupID, now: now)
        }
        return change(request.groupID) { group, directives in
            group.join(request, token: token, uniqueSuffix: uniqueSuffix, now: now, directives: &directives)
        }
    }

    /// Handles SyncGroup.
    ///
    /// The response is a ``GroupDirective/respondToSync(_:_:)`` for `token`, which this call or a later call returns.
    mutating func sync(_ request: SyncRequest, token: RequestToken, now: Timestamp) -> [GroupDirective] {
        guard groups[request.groupID] != nil else {
            let error: KafkaErrorCode = request.groupID.isEmpty ? .invalidGroupID : .unknownMemberID
            return [.respondToSync(token, SyncResult(error: error))]
        }
        return change(request.groupID) { group, directives in
            group.sync(request, token: token, now: now, directives: &directives)
        }
    }

    /// Handles Heartbeat.
    mutating func heartbeat(groupID: String, membership: GroupMembership, now: Timestamp) -> KafkaErrorCode {
        guard !groupID.isEmpty else { return .invalidGroupID }
        return groups[groupID]?.heartbeat(membership, now: now) ?? .unknownMemberID
    }

    /// Handles LeaveGroup and returns one error code per member, in request order.
    ///
    /// Before v3, a request has a single member, whose code is the error code of the whole response.
    mutating func leave(
        groupID: String, members: [LeavingMember], now: Timestamp
    ) -> Decision<[KafkaErrorCode], GroupDirective> {
        guard groups[groupID] != nil else {
            let error: KafkaErrorCode = groupID.isEmpty ? .invalidGroupID : .unknownMemberID
            return Decision(members.map { _ in error })
        }
        var errors: [KafkaErrorCode] = []
        let directives = change(groupID) { group, directives in
            errors = members.map { group.leave($0, now: now, directives: &directives) }
        }
        return Decision(errors, directives)
    }

    // MARK: - Offsets

    /// Handles OffsetCommit and returns one error code per offset, in request order.
    ///
    /// The caller must check that the partitions exist.
    mutating func commitOffsets(
        groupID: String, membership: GroupMembership, offsets: [(TopicPartition, CommittedOffset)], now: Timestamp
    ) -> Decision<[KafkaErrorCode], GroupDirective> {
        if let error = admit(groupID, membership, isTransactional: false, now: now) {
            return Decision(offsets.map { _ in error })
        }
        var directives: [GroupDirective] = []
        let errors = offsets.map { partition, offset in
            guard isMetadataWithinLimit(offset.metadata) else { return KafkaErrorCode.offsetMetadataTooLarge }
            self.offsets.commit(groupID: groupID, partition: partition, offset: offset, directives: &directives)
            return .none
        }
        return Decision(errors, directives)
    }

    /// Handles TxnOffsetCommit. The offsets become visible when the transaction commits.
    ///
    /// Call this only after ``TransactionCoordinator/verifyOffsetCommit(transactionalID:producer:groupID:)`` succeeds.
    mutating func commitTransactionalOffsets(
        groupID: String, producerID: Int64, membership: GroupMembership,
        offsets: [(TopicPartition, CommittedOffset)], now: Timestamp
    ) -> Decision<[KafkaErrorCode], GroupDirective> {
        if let error = admit(groupID, membership, isTransactional: true, now: now) {
            return Decision(offsets.map { _ in error })
        }
        var directives: [GroupDirective] = []
        let errors = offsets.map { partition, offset in
            guard isMetadataWithinLimit(offset.metadata) else { return KafkaErrorCode.offsetMetadataTooLarge }
            self.offsets.addPending(
                groupID: groupID, producerID: producerID, partition: partition, offset: offset, directives: &directives)
            return .none
        }
        return Decision(errors, directives)
    }

    /// Makes a producer's pending offsets visible if its transaction committed, or discards them if it aborted.
    mutating func completeTransaction(
        producerID: Int64, groups: [String], outcome: TransactionOutcome, now: Timestamp
    ) -> [GroupDirective] {
        var directives: [GroupDirective] = []
        for groupID in groups {
            offsets.complete(groupID, producerID: producerID, outcome: outcome, directives: &directives)
        }
        return directives
    }

    /// Handles OffsetFetch.
    ///
    /// - Parameter partitions: The partitions to fetch, or `nil` for all partitions that have a committed offset.
    func fetchOffsets(
        groupID: String, partitions: [TopicPartition]?, requireStable: Bool
    ) -> [FetchedOffset] {
        offsets.fetch(groupID, partitions, requireStable: requireStable)
    }

    /// Handles OffsetDelete and returns an error code for the group and one per partition, in request order.
    mutating func deleteOffsets(
        groupID: String, partitions: [TopicPartition], now: Timestamp
    ) -> Decision<(group: KafkaErrorCode, partitions: [KafkaErrorCode]), GroupDirective> {
        guard let group = groups[groupID] else { return Decision((.groupIDNotFound, [])) }
        var subscribed: Set<String> = []
        if !group.isEmpty {
            guard group.protocolType == "consumer", let topics = group.subscribedTopics else {
                return Decision((.nonEmptyGroup, []))
            }
            subscribed = topics
        }
        let errors = partitions.map { subscribed.contains($0.topic) ? KafkaErrorCode.groupSubscribedToTopic : .none }
        let removed = Set(partitions.filter { !subscribed.contains($0.topic) })
        var directives: [GroupDirective] = []
        offsets.remove(groupID, where: removed.contains, directives: &directives)
        return Decision((.none, errors), directives)
    }

    // MARK: - Administration

    /// Handles DescribeGroups. As in Kafka, an unknown group has the state "Dead" and is not an error.
    func describe(groupID: String) -> GroupDescription {
        groups[groupID]?.description
            ?? GroupDescription(state: "Dead", protocolType: "", protocolName: "", members: [])
    }

    /// Handles ListGroups and returns the groups sorted by ID.
    func list() -> [GroupListing] {
        groups.values.sorted { $0.groupID < $1.groupID }.map {
            GroupListing(groupID: $0.groupID, protocolType: $0.protocolType ?? "", state: $0.state.kafkaName)
        }
    }

    /// Handles DeleteGroups. Only a group without members can be deleted.
    mutating func delete(groupID: String, now: Timestamp) -> Decision<KafkaErrorCode, GroupDirective> {
        guard let group = groups[groupID] else { return Decision(.groupIDNotFound) }
        guard group.isEmpty else { return Decision(.nonEmptyGroup) }
        var directives: [GroupDirective] = []
        offsets.remove(groupID, where: { _ in true }, directives: &directives)
        groups[groupID] = nil
        directives.append(.removeGroup(groupID: groupID))
        return Decision(.none, directives)
    }

    /// Removes the offsets of a deleted topic.
    mutating func removeTopic(_ topic: String) -> [GroupDirective] {
        var directives: [GroupDirective] = []
        for groupID in offsets.groupIDs {
            offsets.remove(groupID, where: { $0.topic == topic }, directives: &directives)
        }
        return directives
    }

    // MARK: - Time

    /// Evicts members whose session has expired, completes or fails timed-out rebalances, and removes expired offsets.
    mutating func expire(now: Timestamp) -> [GroupDirective] {
        guard let nextDeadline, now >= nextDeadline else { return [] }
        self.nextDeadline = nil
        var directives: [GroupDirective] = []
        for groupID in groups.keys.sorted() {
            guard let deadline = groups[groupID]?.nextDeadline else { continue }
            if deadline <= now { groups[groupID]?.expire(now: now, directives: &directives) }
            if let group = groups[groupID] { trackDeadline(of: group) }
        }
        if now >= nextRetentionCheck {
            expireOffsets(now: now, directives: &directives)
            nextRetentionCheck = now.advanced(by: configuration.retentionCheckInterval)
        }
        trackDeadline(nextRetentionCheck)
        return directives
    }

    private mutating func expireOffsets(now: Timestamp, directives: inout [GroupDirective]) {
        let horizon = now.advanced(by: .zero - configuration.offsetRetention)
        for groupID in groups.keys.sorted() {
            guard let group = groups[groupID], let emptySince = group.emptySince else { continue }
            // If the group never had members, retention starts at each offset's commit time. Otherwise it starts no
            // earlier than the time at which the group became empty.
            let since = group.protocolType == nil ? nil : emptySince
            let held = offsets.committed[groupID] ?? [:]
            let expired = held.filter { partition, offset in
                max(offset.commitTime, since ?? offset.commitTime) <= horizon
                    && !offsets.hasPending(groupID, partition)
            }
            if !expired.isEmpty {
                offsets.remove(groupID, where: { expired[$0] != nil }, directives: &directives)
            }
            if offsets.isEmpty(groupID), group.pendingMemberIDs.isEmpty {
                groups[groupID] = nil
                directives.append(.removeGroup(groupID: groupID))
            }
        }
    }

    // MARK: - Helpers

    private func isValidID(_ text: String) -> Bool {
        !text.isEmpty && text.utf8.count <= configuration.maximumNameBytes
    }

    /// Returns an error code if the request exceeds a size limit, or `nil` if it is within the limits.
    private func limitError(in request: JoinRequest) -> KafkaErrorCode? {
        let names =
            [request.clientID, request.protocolType, request.instanceID ?? ""] + request.protocols.map(\.name)
        guard request.protocols.count <= configuration.maximumProtocols,
            names.allSatisfy({ $0.utf8.count <= configuration.maximumNameBytes })
        else { return .invalidRequest }
        return request.subscriptionBytes > configuration.maximumSubscriptionBytes ? .policyViolation : nil
    }

    private mutating func addGroup(_ groupID: String, now: Timestamp) {
        groups[groupID] = ConsumerGroup(groupID: groupID, configuration: configuration, now: now)
    }

    private mutating func change(
        _ groupID: String, _ body: (inout ConsumerGroup, inout [GroupDirective]) -> Void
    ) -> [GroupDirective] {
        var directives: [GroupDirective] = []
        guard let index = groups.index(forKey: groupID) else { return directives }
        body(&groups.values[index], &directives)
        trackDeadline(of: groups.values[index])
        return directives
    }

    /// Returns an error code if a client with this membership may not commit offsets, or `nil` if it may.
    private mutating func admit(
        _ groupID: String, _ membership: GroupMembership, isTransactional: Bool, now: Timestamp
    ) -> KafkaErrorCode? {
        if groups[groupID] == nil {
            guard membership.generation < 0 else { return .illegalGeneration }
            // A simple consumer (one that is not a group member) may use an empty group ID.
            guard groupID.isEmpty || isValidID(groupID) else { return .invalidGroupID }
            guard groups.count < configuration.maximumGroups else { return .policyViolation }
            addGroup(groupID, now: now)
        }
        let error = groups[groupID]?.admitCommit(membership, isTransactional: isTransactional, now: now)
        return error == .some(.none) ? nil : error
    }

    private func isMetadataWithinLimit(_ metadata: String) -> Bool {
        metadata.utf8.count <= configuration.maximumMetadataBytes
    }

    private mutating func trackDeadline(of group: ConsumerGroup) {
        if let deadline = group.nextDeadline { trackDeadline(deadline) }
    }

    private mutating func trackDeadline(_ deadline: Timestamp) {
        nextDeadline = min(nextDeadline ?? deadline, deadline)
    }
}
