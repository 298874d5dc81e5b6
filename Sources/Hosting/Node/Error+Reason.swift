import Foundation

extension Error {
    /// A readable description of the error.
    ///
    /// File errors use the system's message, because Foundation reports "Is a directory" only as "error 256".
    package var reason: String {
        guard let error = self as? CocoaError else { return "\(self)" }
        guard let cause = error.userInfo[NSUnderlyingErrorKey] as? any Error else { return error.localizedDescription }
        return String(cString: strerror(Int32((cause as NSError).code)))
    }
}
