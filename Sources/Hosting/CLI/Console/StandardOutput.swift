// Swift treats glibc's `stdout` as shared mutable state, so the import needs `@preconcurrency`.
@preconcurrency import Foundation

enum StandardOutput {
    /// Makes standard output line-buffered.
    ///
    /// Under `up` and in containers, standard output is a pipe. By default, libc buffers several KiB for a pipe, and
    /// that output is lost if the process crashes.
    static func enableLineBuffering() { setvbuf(stdout, nil, _IOLBF, 0) }
}
