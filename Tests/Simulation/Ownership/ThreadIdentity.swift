#if canImport(Darwin)
    import Darwin
#elseif canImport(Musl)
    import Musl
#else
    import Glibc
#endif

/// The identity of the thread that created this value.
///
/// `@unchecked Sendable` is safe because a thread's identity never changes, although on Darwin it is a pointer.
struct ThreadIdentity: @unchecked Sendable {
    private let thread = pthread_self()

    var isCurrent: Bool { pthread_equal(thread, pthread_self()) != 0 }
}
