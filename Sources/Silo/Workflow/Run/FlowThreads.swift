import DequeModule
import Foundation

/// Threads on which the functions of workflows run, apart from those of turns: a function that blocks, which it must not do,
/// holds up no turn and no other workflow. Its thread is replaced.
final class FlowThreads: @unchecked Sendable {
    // What is mutable here is touched under `condition` only.
    static let shared = FlowThreads()
    /// How long a function may hold its thread before whoever waits for it goes on, and the thread is replaced.
    static let patience = Duration.milliseconds(100)
    private static let count = 2
    /// So many functions may compute at a time.
    private static let maximumCount = max(4, ProcessInfo.processInfo.activeProcessorCount)

    private final class Runner {
        var run: FlowRun?
        var since = ContinuousClock.now
        /// Its function does not come back: nothing is given to it any more.
        var isLost = false
    }

    private let condition = NSCondition()
    private var ready: Deque<(run: FlowRun, since: ContinuousClock.Instant)> = []
    private var runners: [Runner] = []
    /// Runs that are ready or run, without those whose threads are lost.
    private var busy = 0
    private var watchSleeps = false
    /// Wakes the watch.
    private let alarm = DispatchSemaphore(value: 0)

    func add(_ run: FlowRun) {
        let wakesWatch = condition.withLock {
            if runners.isEmpty {
                for _ in 0..<FlowThreads.count { start() }
                begin("workflow-watch") { [self] in watch() }
            }
            ready.append((run, .now))
            busy += 1
            return exchange(&watchSleeps, with: false)
        }
        // Not under the lock, for which whoever wakes up would have to wait again.
        condition.signal()
        if wakesWatch { alarm.signal() }
    }

    private func start() {
        nonisolated(unsafe) let runner = Runner()
        runners.append(runner)
        begin("workflows") { [self] in serve(runner) }
    }

    private func begin(_ name: String, _ body: @escaping @Sendable () -> Void) {
        let thread = Thread(block: body)
        thread.name = name
        thread.start()
    }

    private func serve(_ runner: Runner) {
        while let run = take(runner) {
            run.drain()
            condition.withLock {
                runner.run = nil
                if !runner.isLost { busy -= 1 }
            }
        }
    }

    private func take(_ runner: Runner) -> FlowRun? {
        condition.withLock {
            while !runner.isLost, ready.isEmpty { condition.wait() }
            guard !runner.isLost, let (run, _) = ready.popFirst() else { return nil }
            (runner.run, runner.since) = (run, .now)
            return run
        }
    }

    /// Looks at the threads as long as any is busy.
    private func watch() {
        while true {
            let isIdle = condition.withLock {
                watchSleeps = busy == 0
                return watchSleeps
            }
            if isIdle { alarm.wait() }
            Thread.sleep(forTimeInterval: 0.02)
            let (running, queued) = takeLate()
            for run in running { run.takesLong(hasThread: true) }
            for run in queued { run.takesLong(hasThread: false) }
        }
    }

    private func takeLate() -> (running: [FlowRun], queued: [FlowRun]) {
        condition.withLock {
            let limit = ContinuousClock.now - FlowThreads.patience
            let late = runners.filter { $0.run != nil && $0.since < limit }
            // After a takeover there may be many long replays: more threads than processors would not bring them on.
            let stuck = late.filter { $0.run?.isLearning == false }
            runners.removeAll { runner in stuck.contains { $0 === runner } }
            for runner in stuck {
                runner.isLost = true
                busy -= 1
                start()
            }
            // But two of them shall not hold up all others.
            let isHeldUp = late.count - stuck.count == runners.count && !ready.isEmpty
            if isHeldUp, runners.count < FlowThreads.maximumCount { start() }
            // They keep their places. A turn has two seconds in all.
            let queued = ready.prefix { $0.since < limit - FlowThreads.patience * 4 }.map(\.run)
            return (late.compactMap(\.run), queued)
        }
    }
}
