import Foundation
import OrchestraCCurl
import OrchestraCore
import Synchronization

/// A request in progress and the receiver of its response.
final class Transfer: @unchecked Sendable {
    // `@unchecked Sendable` is safe because only the client's thread accesses the properties after the first three.
    let request: HTTPRequest
    let receiver: any ResponseReceiver
    /// Whether the request was cancelled. It is set before the cancel command is posted, so that a cancellation that
    /// arrives before its request is not lost.
    let isCancelled = Atomic<Bool>(false)

    private(set) var handle: UnsafeMutableRawPointer?
    private var headerList: UnsafeMutablePointer<curl_slist>?
    private let errorText: UnsafeMutablePointer<CChar>
    private var parser = ResponseHeadParser()
    private var abortError: HTTPError?
    /// The watchdog of a request that has its own connection, and the time at which it shuts the connection down.
    private var supervision: (watchdog: SocketWatchdog, deadline: ContinuousClock.Instant)?

    init(_ request: HTTPRequest, receiver: any ResponseReceiver) {
        self.request = request
        self.receiver = receiver
        errorText = .allocate(capacity: Int(CURL_ERROR_SIZE))
        errorText.initialize(repeating: 0, count: Int(CURL_ERROR_SIZE))
    }

    deinit {
        curl_slist_free_all(headerList)
        errorText.deallocate()
    }

    /// The file that replaces the system's trusted roots. The curl command reads this variable, but libcurl does not.
    private static let trustedRoots = ProcessInfo.processInfo.environment["SSL_CERT_FILE"].flatMap {
        $0.isEmpty ? nil : $0
    }

    /// The time for which a client keeps the trusted roots, which take tens of milliseconds to load.
    private static let trustedRootsLifetimeSeconds = 60
    /// The time by which the watchdog's deadline is later than libcurl's, so that libcurl reports ordinary timeouts.
    private static let watchdogDelay = Duration.seconds(1)

    /// The method and the URL without credentials or query, for use in error messages.
    var name: String {
        // A password that is not percent-encoded can contain / ? or #, and then looks like an invalid port.
        let authority = request.url.split(separator: "://", maxSplits: 1).last?.prefix { !"/?#".contains($0) } ?? ""
        let port = authority.split(separator: "]").last?.drop { $0 != ":" }.dropFirst() ?? ""
        if !authority.contains("@"), !port.allSatisfy(\.isNumber) {
            return "\(request.method) \(Secrets.hidingCredentials(in: request.url))"
        }
        var url = request.url.prefix { $0 != "?" && $0 != "#" }
        if let schemeEnd = url.firstRange(of: "://")?.upperBound {
            if let at = url[schemeEnd...].prefix(while: { $0 != "/" }).lastIndex(of: "@") {
                url.removeSubrange(schemeEnd...at)
            }
        }
        return "\(request.method) \(url)"
    }

    // MARK: On the client's thread

    /// Sets the request's options on an easy handle.
    func prepare(
        _ handle: UnsafeMutableRawPointer, userAgent: String, noProxy: String, watchdog: SocketWatchdog
    ) throws(HTTPError) {
        headerList = try makeHeaderList(userAgent: userAgent)
        self.handle = handle
        let me = Unmanaged.passUnretained(self).toOpaque()
        ccurl_set_pointer(handle, CURLOPT_PRIVATE, me)
        ccurl_set_pointer(handle, CURLOPT_ERRORBUFFER, errorText)
        // Without this option, libcurl uses SIGALRM to time out name resolution.
        ccurl_set_long(handle, CURLOPT_NOSIGNAL, 1)
        // Otherwise a timeout during name resolution waits for the resolver, on the thread that all transfers share.
        ccurl_set_long(handle, CURLOPT_QUICK_EXIT, 1)
        ccurl_set_string(handle, CURLOPT_PROTOCOLS_STR, "http,https")
        ccurl_set_string(handle, CURLOPT_NOPROXY, noProxy)
        setTrustedRoots(handle)
        ccurl_set_long(handle, CURLOPT_SUPPRESS_CONNECT_HEADERS, 1)
        ccurl_set_long(handle, CURLOPT_TCP_NODELAY, 1)
        ccurl_set_long(handle, CURLOPT_CONNECTTIMEOUT_MS, Transfer.milliseconds(request.connectTimeout))
        ccurl_set_long(handle, CURLOPT_TIMEOUT_MS, Transfer.milliseconds(request.timeout))
        if request.needsNewConnection { useOwnConnection(handle, watchdog: watchdog) }
        if let signature = request.awsSignature {
            ccurl_set_string(handle, CURLOPT_AWS_SIGV4, "aws:amz:\(signature.region):s3")
            ccurl_set_string(handle, CURLOPT_USERNAME, signature.accessKey)
            ccurl_set_string(handle, CURLOPT_PASSWORD, signature.secretKey)
        }
        ccurl_set_pointer(handle, CURLOPT_OPENSOCKETDATA, me)
        ccurl_set_open_socket(handle) { context, _, address in
            guard let context, let address else { return -1 }
            return Unmanaged<Transfer>.fromOpaque(context).takeUnretainedValue().openSocket(to: address)
        }
        if !request.allowsInternalAddresses { rejectInternalAddresses(handle) }
        ccurl_set_list(handle, CURLOPT_HTTPHEADER, headerList)
        guard !request.url.utf8.contains(0), ccurl_set_string(handle, CURLOPT_URL, request.url) == CURLE_OK else {
            throw HTTPError(.invalidRequest, "\(name): the URL is invalid")
        }
        try setMethod(handle)
        ccurl_set_pointer(handle, CURLOPT_HEADERDATA, me)
        ccurl_set_callback(handle, CURLOPT_HEADERFUNCTION) { bytes, size, count, context in
            guard let bytes, let context else { return 0 }
            let transfer = Unmanaged<Transfer>.fromOpaque(context).takeUnretainedValue()
            return transfer.receiveHeader(UnsafeRawBufferPointer(start: bytes, count: size * count))
        }
        ccurl_set_pointer(handle, CURLOPT_WRITEDATA, me)
        ccurl_set_callback(handle, CURLOPT_WRITEFUNCTION) { bytes, size, count, context in
            guard let bytes, let context else { return 0 }
            let transfer = Unmanaged<Transfer>.fromOpaque(context).takeUnretainedValue()
            return transfer.receiveBody(UnsafeRawBufferPointer(start: bytes, count: size * count))
        }
    }

    /// Reports the outcome of the transfer to the receiver.
    func finish(_ code: CURLcode) {
        // libcurl takes the watchdog's shutdown for a lost connection, or even for the end of the body.
        let isOverdue = supervision.map { $0.deadline <= .now } ?? false
        let code = isOverdue ? CURLE_OPERATION_TIMEDOUT : code
        if isOverdue { errorText[0] = 0 }
        receiver.finish(code == CURLE_OK ? nil : error(code))
        handle = nil
    }

    func fail(_ error: HTTPError) {
        receiver.finish(error)
        handle = nil
    }

    private func setTrustedRoots(_ handle: UnsafeMutableRawPointer) {
        if let file = Transfer.trustedRoots { ccurl_set_string(handle, CURLOPT_CAINFO, file) }
        guard Transfer.trustedRoots != nil || ccurl_has_default_roots_file(handle) else { return }
        // With its default directory, libcurl would also trust the system's roots, and would not cache the file.
        ccurl_set_string(handle, CURLOPT_CAPATH, nil)
        ccurl_set_long(handle, CURLOPT_CA_CACHE_TIMEOUT, Transfer.trustedRootsLifetimeSeconds)
    }

    /// Gives the request a connection that no other request uses, and that the watchdog ends after the timeout.
    private func useOwnConnection(_ handle: UnsafeMutableRawPointer, watchdog: SocketWatchdog) {
        let timeout = Duration.milliseconds(Transfer.milliseconds(request.timeout))
        supervision = (watchdog, .now + timeout + Transfer.watchdogDelay)
        ccurl_set_long(handle, CURLOPT_FRESH_CONNECT, 1)
        ccurl_set_long(handle, CURLOPT_FORBID_REUSE, 1)
        // Other requests could join an HTTP/2 connection.
        ccurl_set_long(handle, CURLOPT_HTTP_VERSION, Int(CURL_HTTP_VERSION_1_1))
        // libcurl can close a socket after its transfer has ended, so the callback refers only to the watchdog.
        ccurl_set_pointer(handle, CURLOPT_CLOSESOCKETDATA, Unmanaged.passUnretained(watchdog).toOpaque())
        ccurl_set_close_socket(handle) { context, socket in
            guard let context else { return 1 }
            Unmanaged<SocketWatchdog>.fromOpaque(context).takeUnretainedValue().close(socket)
            return 0
        }
    }

    /// Opens a socket for libcurl. Returns -1 if that fails or the request may not connect to the address.
    private func openSocket(to address: UnsafeMutablePointer<curl_sockaddr>) -> Int32 {
        // Check before connecting, so that the errors do not reveal which internal ports are open.
        if !request.allowsInternalAddresses {
            var text = [CChar](repeating: 0, count: 128)
            guard ccurl_address_text(address, &text, Int32(text.count)) != 0 else { return -1 }
            let numeric = String(decoding: text.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self)
            guard isAllowed(numeric) else { return -1 }
        }
        let socket = ccurl_open_socket(address)
        if socket >= 0, let supervision { supervision.watchdog.watch(socket, until: supervision.deadline) }
        return socket
    }

    /// Checks addresses instead of the host name, because DNS can return any address at any time.
    private func rejectInternalAddresses(_ handle: UnsafeMutableRawPointer) {
        let me = Unmanaged.passUnretained(self).toOpaque()
        // A proxy would hide the address of the server.
        ccurl_set_string(handle, CURLOPT_NOPROXY, "*")
        // Check again before sending, because the request can reuse a connection that another request opened.
        ccurl_set_pointer(handle, CURLOPT_PREREQDATA, me)
        ccurl_set_before_request(handle) { context, address, _, _, _ in
            guard let context, let address else { return Int32(CURL_PREREQFUNC_ABORT) }
            let transfer = Unmanaged<Transfer>.fromOpaque(context).takeUnretainedValue()
            transfer.abortError = nil
            return transfer.isAllowed(String(cString: address))
                ? Int32(CURL_PREREQFUNC_OK) : Int32(CURL_PREREQFUNC_ABORT)
        }
    }

    private func setMethod(_ handle: UnsafeMutableRawPointer) throws(HTTPError) {
        guard !request.method.isEmpty, request.method.utf8.allSatisfy({ (0x41...0x5a).contains($0) }) else {
            throw HTTPError(.invalidRequest, "\"\(request.method)\" is not a valid HTTP method")
        }
        if request.method == "HEAD" {
            ccurl_set_long(handle, CURLOPT_NOBODY, 1)
        } else if !request.body.isEmpty || ["POST", "PUT", "PATCH"].contains(request.method) {
            ccurl_set_long(handle, CURLOPT_POST, 1)
            ccurl_set_size(handle, CURLOPT_POSTFIELDSIZE_LARGE, curl_off_t(request.body.count))
            // libcurl copies the bytes. The pointer must not be null, or libcurl would read the body from a callback.
            request.body.withUnsafeBytes { body in
                _ = ccurl_set_pointer(handle, CURLOPT_COPYPOSTFIELDS, body.baseAddress ?? UnsafeRawPointer(errorText))
            }
        }
        if request.method != "GET" || !request.body.isEmpty {
            ccurl_set_string(handle, CURLOPT_CUSTOMREQUEST, request.method)
        }
    }

    private func makeHeaderList(userAgent: String) throws(HTTPError) -> UnsafeMutablePointer<curl_slist>? {
        var lines: [String] = []
        var names: Set<String> = []
        for (name, value) in request.headers {
            guard !name.isEmpty, name.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7f && $0 != UInt8(ascii: ":") }) else {
                throw HTTPError(.invalidRequest, "\"\(name)\" is not a valid header name")
            }
            guard value.utf8.allSatisfy({ $0 >= 0x20 && $0 != 0x7f || $0 == 0x09 }) else {
                throw HTTPError(.invalidRequest, "the header field \(name) contains a control character")
            }
            names.insert(name.lowercased())
            // "name;" is libcurl's way to send an empty value.
            lines.append(value.isEmpty ? "\(name);" : "\(name): \(value)")
        }
        // Suppress two headers that libcurl adds by default: `Expect: 100-continue` and a form content type.
        // libcurl would sign these lines although it does not send them.
        for name in ["Expect", "Content-Type"] where !names.contains(name.lowercased()) && request.awsSignature == nil {
            lines.append("\(name):")
        }
        if !names.contains("user-agent") { lines.append("User-Agent: \(userAgent)") }
        var list: UnsafeMutablePointer<curl_slist>?
        for line in lines { list = curl_slist_append(list, line) ?? list }
        return list
    }

    private func isAllowed(_ address: String) -> Bool {
        guard InternalAddress.contains(address) else { return true }
        abortError = HTTPError(.forbidden, "the host resolves to \(address), an internal address")
        return false
    }

    private func receiveHeader(_ line: UnsafeRawBufferPointer) -> Int {
        switch parser.parse(line) {
        case .more: break
        case .head(let head): receiver.receive(head: head)
        case .tooLarge:
            abortError = HTTPError(
                .tooLarge,
                "the response headers are larger than \(ResponseHeadParser.maximumSize) bytes, or there are more than "
                    + "\(ResponseHeadParser.maximumCount) of them")
            return 0
        }
        return line.count
    }

    private func receiveBody(_ bytes: UnsafeRawBufferPointer) -> Int {
        switch receiver.receive(body: bytes) {
        case .accepted: return bytes.count
        case .pause: return Int(CURL_WRITEFUNC_PAUSE)
        case .fail(let error):
            abortError = error
            return 0
        }
    }

    private func error(_ code: CURLcode) -> HTTPError {
        if let abortError { return HTTPError(abortError.kind, "\(name): \(abortError.message)") }
        // On a reused connection, only the pre-transfer time is set.
        let isConnected = [CURLINFO_CONNECT_TIME_T, CURLINFO_PRETRANSFER_TIME_T].contains { time in
            var microseconds: curl_off_t = 0
            if let handle { ccurl_get_size(handle, time, &microseconds) }
            return microseconds > 0
        }
        let kind = HTTPError.Kind(curl: code, isConnected: isConnected)
        let detail = String(cString: errorText)
        return HTTPError(
            kind, curlCode: Int(code.rawValue),
            "\(name): \(detail.isEmpty ? String(cString: curl_easy_strerror(code)) : detail)")
    }

    /// Converts a timeout to milliseconds. The result is at least 1, because libcurl treats 0 as no timeout.
    private static func milliseconds(_ duration: Duration) -> Int {
        Int(min(max(duration.wholeMilliseconds, 1), Int64(Int32.max)))
    }
}

extension HTTPError.Kind {
    /// Classifies a libcurl error code.
    ///
    /// - Parameter isConnected: Whether the connection was established when the error occurred.
    init(curl code: CURLcode, isConnected: Bool) {
        switch code {
        case CURLE_COULDNT_RESOLVE_HOST, CURLE_COULDNT_RESOLVE_PROXY, CURLE_COULDNT_CONNECT: self = .connect
        case CURLE_OPERATION_TIMEDOUT: self = isConnected ? .timedOut : .connect
        case CURLE_GOT_NOTHING: self = .emptyReply
        case CURLE_PARTIAL_FILE, CURLE_SEND_ERROR, CURLE_RECV_ERROR, CURLE_HTTP2, CURLE_HTTP2_STREAM:
            self = .connectionLost
        case CURLE_SSL_CONNECT_ERROR, CURLE_PEER_FAILED_VERIFICATION, CURLE_SSL_CERTPROBLEM, CURLE_SSL_CIPHER,
            CURLE_SSL_CACERT_BADFILE, CURLE_SSL_ISSUER_ERROR, CURLE_SSL_INVALIDCERTSTATUS, CURLE_USE_SSL_FAILED:
            self = .tls
        case CURLE_URL_MALFORMAT, CURLE_UNSUPPORTED_PROTOCOL: self = .invalidRequest
        default: self = .other
        }
    }
}
