/// The limits and timeouts of a node's connections. Every queue and wait in the transport is bounded by one of them.
package struct TransportLimits: Sendable, Hashable {
    /// The maximum size of a frame after the handshake, in bytes. A larger frame closes the connection before it is
    /// read.
    package var maximumFrameLength = 16 << 20
    /// The maximum size of a frame during the handshake, in bytes.
    package var maximumHandshakeFrameLength = 1024
    /// The timeout for the handshake of a new connection.
    package var handshakeTimeout = Duration.seconds(5)
    /// The maximum number of accepted connections that are still handshaking. At the limit, the oldest is evicted.
    package var maximumPendingHandshakes = 512
    /// The minimum size of a frame to compress, in bytes. A frame that does not shrink is sent uncompressed.
    package var compressionThreshold = 4096
    /// The interval at which the dialer pings its peer.
    package var pingInterval = Duration.seconds(5)
    /// The time without a complete frame after which a connection is closed. It must be at least two ping intervals.
    package var silenceTimeout = Duration.seconds(20)
    /// The time after which a peer that does not read its pending data is disconnected.
    package var writeStallTimeout = Duration.seconds(20)
    /// The time after which unacknowledged data closes a connection (`TCP_USER_TIMEOUT`, Linux only).
    package var tcpUserTimeout = Duration.seconds(15)
    /// The interval at which the certificate files are reloaded.
    package var certificateInterval = Duration.seconds(60)
    /// The timeout for one connection attempt.
    package var connectTimeout = Duration.seconds(3)
    /// The maximum number of open inbound connections. Further connections are rejected.
    package var maximumConnections = 4096
    /// The maximum number of incoming calls in progress per connection. Further calls fail with `overloaded`.
    package var maximumCallsPerConnection = 65_536
    /// The maximum number of incoming calls in progress per server. Further calls fail with `overloaded`.
    package var maximumCalls = 131_072
    /// The maximum total payload size of a server's calls in progress, in bytes. Further calls fail with `overloaded`.
    package var maximumCallBytes = 256 << 20
    /// The maximum size of the responses queued for one peer, in bytes. Exceeding it closes the connection.
    ///
    /// Above half of this limit, the node stops reading the peer's requests.
    package var maximumUnsentBytes = 128 << 20
    /// The maximum number of queued and sent calls from a client to one peer. Further calls fail with `overloaded`.
    package var maximumClientCalls = 65_536
    /// The maximum total payload size of a client's calls to one peer, in bytes. Further calls fail with `overloaded`.
    package var maximumClientCallBytes = 256 << 20
    /// The maximum size of the gossip queued for one connection or dial, in bytes. Excess messages are dropped.
    package var maximumGossipBytes = 4 << 20
    /// The maximum number of gossip messages queued for a peer that is being dialed. At the limit, the oldest is
    /// dropped.
    package var maximumWaitingGossip = 256
    /// The maximum size of unconsumed incoming gossip, in bytes. At the limit, reading pauses.
    package var maximumGossipInputBytes = 16 << 20
    /// The maximum number of unconsumed gossip messages and events. At the limit, reading pauses.
    package var maximumGossipInputs = 8192
    /// The maximum number of gossip addresses to track. At the limit, idle addresses without a connection are evicted.
    package var maximumGossipPeers = 16_384
    /// The idle time after which this node closes a gossip connection that it dialed.
    package var gossipIdleTimeout = Duration.seconds(120)
    /// The maximum time that a handler or silo job can block the event loop before the process terminates.
    package var handlerTimeout = Duration.seconds(10)
    /// The time that calls in progress have to finish when a server or client shuts down.
    package var drainTimeout = Duration.seconds(10)
    /// The initial reconnect backoff. Each subsequent backoff is up to twice as long.
    package var minimumBackoff = Duration.milliseconds(20)
    /// The maximum reconnect backoff.
    package var maximumBackoff = Duration.seconds(2)

    package init() {}
}
