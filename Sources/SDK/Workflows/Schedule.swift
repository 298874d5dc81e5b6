import Foundation
import Logging
public import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The built-in workflow `schedule`, which starts another workflow at recurring times.
///
/// Its custom status shows the next start time, and cancelling it ends the schedule. Each workflow that it starts has
/// the id `<schedule id>.<number>`.
///
/// ```swift
/// try await cluster.start(try Schedule("Report", cron: "0 8 * * 1-5", timeZone: "Europe/Berlin"), id: "reports")
/// ```
///
/// ``Overlap`` and ``CatchUp`` decide what happens if a workflow outlasts the interval, or if the cluster was down.
///
/// The workflows run as the caller who created the schedule. If that caller's API key is revoked or expires, the
/// schedule is suspended instead of starting the next workflow. The caller who resumes it becomes its owner, and it
/// then runs as that caller.
public struct Schedule: Workflow, InternalProperties {
    /// The policy for a start time at which the schedule's previous workflow is still running.
    public enum Overlap: String, Codable, Sendable, Hashable, CaseIterable {
        /// The new workflow starts, and both run at the same time.
        case allow
        /// No workflow starts for this time.
        case skip
        /// The new workflow starts when the previous one has ended. The workflows are children of the schedule, so
        /// cancelling the schedule also cancels the running workflow.
        case queue
    }

    /// The policy for start times that a schedule has missed by more than a minute, because the cluster was down
    /// or because it was waiting for its previous workflow.
    public enum CatchUp: String, Codable, Sendable, Hashable, CaseIterable {
        /// One workflow starts for all missed times together.
        case once
        /// One workflow starts for each missed time, subject to the overlap policy.
        case all
        /// No workflow starts for the missed times.
        case skip
    }

    package static let internalProperties: Set<String> = ["lastTime", "lastWorkflow"]
    /// The delay after which a start time counts as missed.
    private static let tolerance = Duration.seconds(60)
    /// The workflow's name, `schedule`.
    public static let name = "schedule"
    /// The number of start times after which the schedule continues as new, to bound its journal.
    private static let rounds = 500

    /// The name of the workflow to start.
    public var workflow: String
    /// The workflow's input, which can be any JSON value.
    public var input: JSONValue?
    /// The start times as a `crontab` expression: minute, hour, day of the month, month and day of the week.
    public var cron: String
    /// A time zone identifier, such as `Europe/Berlin`, or `nil` for UTC.
    public var timeZone: String?
    /// The overlap policy, or `nil` for ``Overlap/allow``.
    public var overlap: Overlap?
    /// The catch-up policy, or `nil` for the default.
    public var catchUp: CatchUp?
    /// The time up to which earlier executions have handled the start times.
    private var lastTime: Timestamp?
    /// The id of the last workflow that the schedule has started.
    private var lastWorkflow: String?

    private enum CodingKeys: CodingKey {
        case workflow, input, cron, timeZone, overlap, catchUp, lastTime, lastWorkflow
    }

    /// Creates a schedule that starts a workflow by name.
    ///
    /// - Parameters:
    ///   - workflow: The name of the workflow to start.
    ///   - input: The workflow's input. The default is an empty object.
    ///   - cron: The start times as a `crontab` expression, such as `0 8 * * 1-5`.
    ///   - timeZone: A time zone identifier, such as `Europe/Berlin`. The default is UTC.
    ///   - overlap: The overlap policy. The default is ``Overlap/allow``.
    ///   - catchUp: The catch-up policy. The default is ``CatchUp/all`` if `overlap` is `queue`, and otherwise
    ///     ``CatchUp/once``.
    /// - Throws: ``OrchestraError`` with `invalidArgument` for an invalid expression or time zone, or if the workflow
    ///   is itself a schedule.
    public init(
        _ workflow: String, input: JSONValue? = nil, cron: String, timeZone: String? = nil, overlap: Overlap? = nil,
        catchUp: CatchUp? = nil
    ) throws(OrchestraError) {
        self.workflow = workflow
        self.input = input
        self.cron = cron
        self.timeZone = timeZone
        self.overlap = overlap
        self.catchUp = catchUp
        _ = try CronTimes(cron, timeZone: timeZone)
        guard workflow != Schedule.name else {
            throw OrchestraError(
                .invalidArgument, "A schedule cannot start schedules, because their number would grow without limit.",
                nextStep: "Schedule the workflow that does the work.")
        }
    }

    /// Creates a schedule that starts a workflow with the given input.
    ///
    /// - Parameters:
    ///   - workflow: The workflow to start.
    ///   - cron: The start times as a `crontab` expression, such as `0 8 * * 1-5`.
    ///   - timeZone: A time zone identifier, such as `Europe/Berlin`. The default is UTC.
    ///   - overlap: The overlap policy. The default is ``Overlap/allow``.
    ///   - catchUp: The catch-up policy. The default is ``CatchUp/all`` if `overlap` is `queue`, and otherwise
    ///     ``CatchUp/once``.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid expression or time zone, or if the workflow
    ///   cannot be encoded as JSON or is itself a schedule.
    public init<W: Workflow>(
        _ workflow: W, cron: String, timeZone: String? = nil, overlap: Overlap? = nil, catchUp: CatchUp? = nil
    ) throws(OrchestraError) {
        let input = try MessageCoding.decode(JSONValue.self, from: try CanonicalJSON.encode(workflow))
        try self.init(W.name, input: input, cron: cron, timeZone: timeZone, overlap: overlap, catchUp: catchUp)
    }

    public init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        try self.init(
            values.decode(String.self, forKey: .workflow),
            input: values.decodeIfPresent(JSONValue.self, forKey: .input),
            cron: values.decode(String.self, forKey: .cron),
            timeZone: values.decodeIfPresent(String.self, forKey: .timeZone),
            overlap: Schedule.decodePolicy(Overlap.self, forKey: .overlap, from: values),
            catchUp: Schedule.decodePolicy(CatchUp.self, forKey: .catchUp, from: values))
        lastTime = try values.decodeIfPresent(Timestamp.self, forKey: .lastTime)
        lastWorkflow = try values.decodeIfPresent(String.self, forKey: .lastWorkflow)
    }

    /// Decodes a policy, and names the valid values if that fails.
    private static func decodePolicy<Policy: Decodable & CaseIterable>(
        _: Policy.Type, forKey key: CodingKeys, from values: KeyedDecodingContainer<CodingKeys>
    ) throws -> Policy? {
        do {
            return try values.decodeIfPresent(Policy.self, forKey: key)
        } catch is DecodingError {
            let names = Policy.allCases.map { "\($0)" }.joined(separator: ", ")
            throw OrchestraError(.invalidArgument, "\"\(key.stringValue)\" must be one of: \(names).")
        }
    }

    /// Starts the workflow at each scheduled time. It returns only if the expression has no future time.
    public func run(_ context: WorkflowContext) async throws -> String {
        let times = try CronTimes(cron, timeZone: timeZone)
        if Tenant(owning: context.id) != .none {
            _ = try await context.send(
                ScheduleRegistry.self, key: ScheduleRegistry.key, ScheduleRegistry.Register(id: context.id),
                step: "register",
                timeout: .days(365))
        }
        var schedule = self
        var lastFailure: OrchestraError?
        let catchUp = catchUp ?? (overlap == .queue ? .all : .once)
        var handled = lastTime ?? context.now
        for round in 1...Schedule.rounds {
            guard let next = times.next(after: handled) else { return "The schedule has no future start time." }
            try await wait(until: next, after: lastFailure, step: "time \(round)", context: context)
            let isMissed = context.now > next.advanced(by: Schedule.tolerance)
            handled = next
            if isMissed, catchUp == .skip {
                handled = max(next, context.now.advanced(by: .zero - Schedule.tolerance))
                continue
            }
            if isMissed, catchUp != .all { handled = context.now }
            guard try await context.isKeyActive(step: "key \(round)") else {
                try await pause(context, step: "pause \(round)")
                handled = context.now
                continue
            }
            do {
                try await schedule.startWorkflow(context, round: round)
                lastFailure = nil
            } catch let error as OrchestraError {
                context.logger.warning("A schedule could not start its workflow.", metadata: ["error": "\(error)"])
                lastFailure = error
            }
        }
        schedule.lastTime = handled
        try await context.continueAsNew(with: schedule)
    }

    /// Waits for a start time, and reports it to people in the status and to programs in the search attributes.
    private func wait(until time: Timestamp, after failure: OrchestraError?, step: String, context: WorkflowContext)
        async throws
    {
        let problem = failure.map { "; the previous start failed: \($0.message)" } ?? ""
        context.setCustomStatus("starts \(workflow) at \(time.rfc3339)\(problem)")
        try context.setSearchAttribute(time.rfc3339, for: "nextStart")
        try context.setSearchAttribute(failure == nil ? nil : "failed", for: "previousStartStatus")
        // Removing an attribute cannot fail.
        defer { try? context.setSearchAttribute(nil, for: "nextStart") }
        try await context.sleep(until: time, step: step)
    }

    /// Starts the workflow for one start time, as the overlap policy allows.
    private mutating func startWorkflow(_ context: WorkflowContext, round: Int) async throws {
        let name = workflow
        let input = try context.offload(Payload(input ?? [:]))
        let step = "start \(round)"
        if overlap == .skip, try await isLastWorkflowRunning(context, step: "overlap \(round)") { return }
        guard overlap == .queue else {
            lastWorkflow = try await context.value(context.startCommand(name, input, isScheduled: true, step: step))
            return
        }
        context.setCustomStatus("waits for \(name) to end")
        let request = StepRequest(step, kind: .workflow, target: name, input: input.text, timeout: .days(3_650))
        do {
            _ = try await context.perform(
                StepCommand(
                    request,
                    act: { turn, number in
                        try turn.startChild(name, input, step: number)
                        return nil
                    }))
        } catch let error as OrchestraError where error.code == .childWorkflowFailed {
            // The workflow reports its own failure, as it does under the other policies.
        }
    }

    private func isLastWorkflowRunning(_ context: WorkflowContext, step: String) async throws -> Bool {
        guard let lastWorkflow else { return false }
        do {
            return try await !context.query(WorkflowGrain.self, key: lastWorkflow, GetSummary(), step: step).isFinished
        } catch let error as OrchestraError where error.code == .notFound {
            // The workflow has ended, and its retention period has passed.
            return false
        }
    }

    private func pause(_ context: WorkflowContext, step: String) async throws {
        let reason =
            "The schedule is paused because its API key was revoked or has expired. "
            + "Resume it to become its owner and run it under your own identity."
        context.setCustomStatus("paused")
        var request = StepRequest(step, kind: .pause, input: reason)
        request.until = Timestamp.rfc3339Range.upperBound.millisecondsSinceEpoch
        _ = try await context.perform(StepCommand(request, isSame: { _ in true }))
    }
}

/// Asks the grain that holds the cluster's API keys whether a key is valid.
package struct IsKeyActive: GrainQuery {
    package typealias Reply = Bool
    package static let grainType: GrainType = "access-keys"
    package static let grainKey = "all"

    package var id: String
    /// The time to compare with the key's expiry.
    package var at: Timestamp

    package init(id: String, at: Timestamp) {
        self.id = id
        self.at = at
    }
}

extension WorkflowContext {
    /// Returns whether an API key is valid. The default is the key under which the workflow runs, if it has one.
    package func isKeyActive(_ id: String? = nil, step: String) async throws -> Bool {
        try await value(
            StepCommand(
                StepRequest(step, kind: .query, target: IsKeyActive.name, timeout: .days(365)),
                act: { turn, number in
                    guard let id = id ?? turn.identity.keyID else { return "true" }
                    try turn.tell(
                        IsKeyActive.name, MessageCoding.encode(IsKeyActive(id: id, at: turn.now)),
                        to: GrainID(type: IsKeyActive.grainType, key: IsKeyActive.grainKey),
                        requestID: "\(turn.grain)#\(number)", replyTo: WorkflowGrain.stepReply)
                    return nil
                }))
    }
}

extension WorkflowInstance {
    /// Releases the schedule's share of its tenant's quota when the schedule ends.
    func releaseScheduleQuota(_ turn: inout Turn) throws {
        guard name == Schedule.name, Tenant(owning: turn.key) != .none else { return }
        try turn.tell(ScheduleRegistry.Release(id: turn.key), to: ScheduleRegistry.type, key: ScheduleRegistry.key)
    }
}

/// A parsed five-field `crontab` expression.
struct CronTimes: Sendable {
    private let minutes, hours, days, months, weekdays: Set<Int>
    /// Whether the day fields start with `*`, which includes `*/2`. As in `cron`, if neither does, a date must match
    /// only one of them.
    private let anyDay, anyWeekday: Bool
    private let calendar: Calendar

    /// Parses an expression.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument`. The message names the invalid field.
    init(_ text: String, timeZone: String?) throws(OrchestraError) {
        guard text.utf8.count <= CronTimes.maximumLength else {
            throw CronTimes.invalidExpression("The cron expression is longer than \(CronTimes.maximumLength) bytes.")
        }
        let fields = (CronTimes.nicknames[text] ?? text).split(separator: " ").map(String.init)
        guard fields.count == 5 else {
            throw CronTimes.invalidExpression(
                "The cron expression \"\(text)\" has \(fields.count) fields instead of 5.")
        }
        var calendar = Calendar(identifier: .gregorian)
        let name = (timeZone ?? "UTC").truncated(toBytes: 100)
        guard name.isWellFormedTimeZone, let zone = TimeZone(identifier: name) else {
            throw OrchestraError(
                .invalidArgument, "There is no time zone \"\(name)\".",
                nextStep: "Use an identifier such as Europe/Berlin.")
        }
        calendar.timeZone = zone
        self.calendar = calendar
        minutes = try CronTimes.values(fields[0], in: 0...59)
        hours = try CronTimes.values(fields[1], in: 0...23)
        days = try CronTimes.values(fields[2], in: 1...31)
        months = try CronTimes.values(fields[3], in: 1...12, names: CronTimes.monthNames)
        // 0 and 7 are both Sunday.
        weekdays = Set(try CronTimes.values(fields[4], in: 0...7, names: CronTimes.weekdayNames).map { $0 % 7 })
        anyDay = fields[2].hasPrefix("*")
        anyWeekday = fields[4].hasPrefix("*")
    }

    /// This is enough to list every value of every field, and it bounds the time for parsing.
    private static let maximumLength = 512

    private static let nicknames = [
        "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
        "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
    ]

    private static func invalidExpression(_ what: String) -> OrchestraError {
        OrchestraError(
            .invalidArgument, what,
            nextStep: "Write minute, hour, day of the month, month and day of the week, such as \"0 8 * * 1-5\".")
    }

    private static let monthNames = [
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
    ]
    private static let weekdayNames = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"]

    /// Parses a field of the form `*`, `5`, `1-5`, `*/15` or `10-40/5`, or a comma-separated list of these.
    ///
    /// `names` holds alternative names for the values from 1 upward.
    private static func values(
        _ field: String, in range: ClosedRange<Int>, names: [String] = []
    ) throws(OrchestraError) -> Set<Int> {
        func number(_ text: Substring) -> Int? {
            Int(text) ?? names.firstIndex(of: text.lowercased()).map { $0 + 1 }
        }
        var values: Set<Int> = []
        for part in field.split(separator: ",", omittingEmptySubsequences: false) {
            let halves = part.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
            let ends = halves[0].split(separator: "-", maxSplits: 1, omittingEmptySubsequences: false).map(number)
            let step = halves.count == 2 ? Int(halves[1]) : 1
            let first = halves[0] == "*" ? range.lowerBound : ends[0]
            let last =
                halves[0] == "*" || ends.count == 1 && halves.count == 2 ? range.upperBound : ends[ends.count - 1]
            guard let first, let last, let step, step > 0, first <= last, range.contains(first), range.contains(last)
            else {
                throw invalidExpression(
                    "The cron field \"\(field)\" does not specify values from \(range.lowerBound) to "
                        + "\(range.upperBound).")
            }
            values.formUnion(stride(from: first, through: last, by: step))
        }
        return values
    }

    /// Returns the first matching time after an instant, or `nil` if there is none within ten years, as for February
    /// 30.
    func next(after instant: Timestamp) -> Timestamp? {
        let now = Date(instant)
        var day = calendar.startOfDay(for: now)
        for _ in 0..<3_660 {
            let date = calendar.dateComponents([.year, .month, .day, .weekday], from: day)
            if matches(date), let time = first(on: date, after: now) {
                return Timestamp(time)
            }
            guard let next = calendar.date(byAdding: .day, value: 1, to: day) else { return nil }
            day = calendar.startOfDay(for: next)
        }
        return nil
    }

    private func matches(_ date: DateComponents) -> Bool {
        guard let day = date.day, let month = date.month, let weekday = date.weekday, months.contains(month) else {
            return false
        }
        let isDay = days.contains(day)
        let isWeekday = weekdays.contains(weekday - 1)
        return anyDay || anyWeekday ? isDay && isWeekday : isDay || isWeekday
    }

    private func first(on date: DateComponents, after now: Date) -> Date? {
        let present = calendar.dateComponents([.day, .month, .year, .hour], from: now)
        let isToday = (date.day, date.month, date.year) == (present.day, present.month, present.year)
        // Include the previous hour, because a time that daylight saving skips is moved an hour later.
        let earliest = isToday ? (present.hour ?? 0) - 1 : 0
        for hour in hours.sorted() where hour >= earliest {
            // When daylight saving ends, the repeated hour matches twice, but only for hourly schedules.
            for repetition in 0..<(hours.count == 24 ? 2 : 1) {
                for minute in minutes.sorted() {
                    var components = DateComponents(year: date.year, month: date.month, day: date.day)
                    components.hour = hour
                    components.minute = minute
                    // A time that is skipped when daylight saving begins is moved an hour later.
                    guard let first = calendar.date(from: components) else { continue }
                    let time = first + Double(repetition) * 3_600
                    if time > now, repetition == 0 || calendar.component(.hour, from: time) == hour { return time }
                }
            }
        }
        return nil
    }
}

extension String {
    /// Whether the text has the form of a name such as `Europe/Berlin`, or of an offset such as `GMT+01:00`.
    ///
    /// Foundation traps on some malformed offsets. It also ignores whatever follows a NUL, but caches every spelling.
    fileprivate var isWellFormedTimeZone: Bool {
        if ["GMT+", "GMT-", "UTC+", "UTC-"].contains(prefix(4).uppercased()) {
            return dropFirst(4).wholeMatch(of: /[0-9]{1,2}([:.]?[0-5][0-9])?/.matchingSemantics(.unicodeScalar)) != nil
        }
        return allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "/_+-".contains($0)) }
    }
}
