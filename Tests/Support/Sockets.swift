import Foundation

/// Creates a blocking IPv4 TCP socket. Returns its descriptor, or -1 on failure.
package func makeTCPSocket() -> Int32 {
    #if canImport(Glibc)
        return socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
    #else
        return socket(AF_INET, SOCK_STREAM, 0)
    #endif
}
