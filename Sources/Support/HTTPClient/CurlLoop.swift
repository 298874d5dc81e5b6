import Foundation
import OrchestraCCurl
import Synchronization

/// The thread that owns libcurl's multi handle. Other threads add commands to its inbox and wake it.
final class CurlLoop: @unchecked Sendable {
    // `@unchecked Sendable` is safe because only the loop's thread accesses `active`, `idleHandles` and the easy
    // handles. Other threads use the multi handle only for `curl_multi_wakeup`, under the inbox lock and before the
    // thread exits.
    private enum Command {
        case start(Transfer)
        case cancel(Transfer)
        case resume(Transfer)
    }

    private struct Inbox {
        var commands: [Command] = []
        /// The number of requests that were accepted and have not finished.
        var requests = 0
        var isStopping = false
        var hasEnded = false
        var onEnd: [@Sendable () -> Void] = []
    }

    private let configuration: HTTPClient.Configuration
    private let multi: UnsafeMutableRawPointer
    private let inbox = Mutex(Inbox())
    private let noProxy: String
    private let watchdog = SocketWatchdog()
    private var active: [UnsafeMutableRawPointer: Transfer] = [:]
    /// The idle easy handles that are available for reuse.
    private var idleHandles: [UnsafeMutableRawPointer] = []

    /// The number of finished handles that are kept for reuse. It does not limit concurrency.
    private static let maximumIdleHandles = 64
    private static let isInitialized: Bool = curl_global_init(Int(CURL_GLOBAL_DEFAULT)) == CURLE_OK

    init(_ configuration: HTTPClient.Configuration) {
        precondition(CurlLoop.isInitialized, "Failed to initialize libcurl.")
        guard let multi = curl_multi_init() else { preconditionFailure("libcurl is out of memory.") }
        self.configuration = configuration
        self.multi = multi
        noProxy = CurlLoop.noProxy(ProcessInfo.processInfo.environment)
        ccurl_multi_set_long(multi, CURLMOPT_MAX_HOST_CONNECTIONS, configuration.maximumConnectionsPerHost ?? 0)
        ccurl_multi_set_long(multi, CURLMOPT_MAXCONNECTS, configuration.maximumConcurrentRequests)
    }

    /// Returns the hosts that bypass the proxy, which are the loopback addresses and the hosts in `no_proxy`.
    static func noProxy(_ environment: [String: String]) -> String {
        let given = environment["no_proxy"] ?? environment["NO_PROXY"] ?? ""
        if given == "*" { return given }
        return (given.isEmpty ? "" : given + ",") + "localhost,127.0.0.0/8,::1"
    }

    func start() {
        let thread = Thread { [self] in run() }
        thread.name = "orchestra-http"
        thread.start()
    }

    /// Accepts a request, or fails it if the client is closed or at its concurrency limit.
    func submit(_ transfer: Transfer) {
        let rejection = inbox.withLock { inbox -> HTTPError? in
            guard !inbox.isStopping else { return HTTPError(.cancelled, "\(transfer.name): the client is closed") }
            guard inbox.requests < configuration.maximumConcurrentRequests else {
                return HTTPError(.overloaded, "\(transfer.name): \(inbox.requests) requests are already in progress")
            }
            inbox.requests += 1
            inbox.commands.append(.start(transfer))
            curl_multi_wakeup(multi)
            return nil
        }
        if let rejection { transfer.receiver.finish(rejection) }
    }

    func cancel(_ transfer: Transfer) {
        transfer.isCancelled.store(true, ordering: .releasing)
        post(.cancel(transfer))
    }

    /// Resumes a transfer that was paused because its reader fell behind.
    func resume(_ transfer: Transfer) { post(.resume(transfer)) }

    /// Cancels all transfers and stops the thread.
    ///
    /// - Parameter onEnd: A closure that is called when the thread has finished.
    func stop(_ onEnd: (@Sendable () -> Void)? = nil) {
        let hasEnded = inbox.withLock { inbox in
            inbox.isStopping = true
            if !inbox.hasEnded {
                if let onEnd { inbox.onEnd.append(onEnd) }
                curl_multi_wakeup(multi)
            }
            return inbox.hasEnded
        }
        if hasEnded { onEnd?() }
    }

    private func post(_ command: Command) {
        inbox.withLock { inbox in
            guard !inbox.hasEnded else { return }
            inbox.commands.append(command)
            curl_multi_wakeup(multi)
        }
    }

    // MARK: On the client's thread

    private func run() {
        // Block SIGPIPE. If a peer closes its connection while OpenSSL writes, only that request must fail, not the
        // process.
        var signals = sigset_t()
        sigemptyset(&signals)
        sigaddset(&signals, SIGPIPE)
        pthread_sigmask(SIG_BLOCK, &signals, nil)
        while true {
            let (commands, isStopping) = inbox.withLock { inbox in
                defer { inbox.commands = [] }
                return (inbox.commands, inbox.isStopping)
            }
            for command in commands { execute(command) }
            if isStopping { break }
            var running: Int32 = 0
            curl_multi_perform(multi, &running)
            collectFinished()
            curl_multi_poll(multi, nil, 0, 60_000, nil)
        }
        end()
    }

    private func execute(_ command: Command) {
        switch command {
        case .start(let transfer): begin(transfer)
        case .cancel(let transfer):
            guard let handle = transfer.handle else { return }
            remove(handle)
            transfer.fail(CurlLoop.cancelled(transfer))
        case .resume(let transfer):
            if let handle = transfer.handle { curl_easy_pause(handle, CURLPAUSE_CONT) }
        }
    }

    private func begin(_ transfer: Transfer) {
        guard !transfer.isCancelled.load(ordering: .acquiring) else {
            release(1)
            return transfer.fail(CurlLoop.cancelled(transfer))
        }
        guard let handle = idleHandles.popLast() ?? curl_easy_init() else {
            release(1)
            return transfer.fail(HTTPError(.other, "\(transfer.name): libcurl is out of memory"))
        }
        active[handle] = transfer
        do throws(HTTPError) {
            try transfer.prepare(handle, userAgent: configuration.userAgent, noProxy: noProxy, watchdog: watchdog)
            let status = curl_multi_add_handle(multi, handle)
            guard status == CURLM_OK else {
                throw HTTPError(.other, "\(transfer.name): \(String(cString: curl_multi_strerror(status)))")
            }
        } catch {
            remove(handle)
            transfer.fail(error)
        }
    }

    private func collectFinished() {
        var left: Int32 = 0
        while let message = curl_multi_info_read(multi, &left) {
            guard message.pointee.msg == CURLMSG_DONE, let handle = message.pointee.easy_handle else { continue }
            let code = message.pointee.data.result
            guard let transfer = active[handle] else { continue }
            // Read the error message and the timings before the handle is reset.
            transfer.finish(code)
            remove(handle)
        }
    }

    private func remove(_ handle: UnsafeMutableRawPointer) {
        curl_multi_remove_handle(multi, handle)
        active[handle] = nil
        release(1)
        if idleHandles.count < CurlLoop.maximumIdleHandles {
            curl_easy_reset(handle)
            idleHandles.append(handle)
        } else {
            curl_easy_cleanup(handle)
        }
    }

    private func release(_ count: Int) { inbox.withLock { $0.requests -= count } }

    private func end() {
        for (handle, transfer) in active {
            curl_multi_remove_handle(multi, handle)
            curl_easy_cleanup(handle)
            transfer.fail(HTTPError(.cancelled, "\(transfer.name): the client was closed"))
        }
        active = [:]
        for handle in idleHandles { curl_easy_cleanup(handle) }
        let (late, onEnd) = inbox.withLock { inbox in
            inbox.hasEnded = true
            defer { inbox.commands = [] }
            return (inbox.commands, inbox.onEnd)
        }
        curl_multi_cleanup(multi)
        for case .start(let transfer) in late {
            transfer.fail(HTTPError(.cancelled, "\(transfer.name): the client was closed"))
        }
        for action in onEnd { action() }
    }

    private static func cancelled(_ transfer: Transfer) -> HTTPError {
        HTTPError(.cancelled, "\(transfer.name): the request was cancelled")
    }
}
