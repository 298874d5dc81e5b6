import Foundation

/// Returns the CPU time that `body` uses on the current thread. Unlike elapsed time, it does not include the time
/// during which other processes occupy the cores.
package func threadCPUTime(of body: () -> Void) -> Duration {
    func read() -> Duration {
        var time = timespec()
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time)
        return Duration.seconds(time.tv_sec) + Duration.nanoseconds(time.tv_nsec)
    }
    let start = read()
    body()
    return read() - start
}
