use drover_types::{ClusterId, NodeId, StoreId};

/// This node's identity and transport settings.
#[derive(Debug, Clone)]
pub struct PeerOptions {
    /// The cluster. Peers of other clusters are refused.
    pub cluster_id: ClusterId,
    /// This node.
    pub node_id: NodeId,
    /// Identity of this node's data directory.
    pub store_id: StoreId,
    /// Version of this binary, for the peer's logs.
    pub version: String,
    /// This node's gRPC address. Peers fall back to it if the address that they have fails.
    pub grpc_address: String,
    /// Where this node serves its admin interface.
    pub admin_address: String,
    /// This node's lease durations.
    pub lease: LeaseTerms,
    /// Size limits and timeouts.
    pub tuning: Tuning,
}

impl PeerOptions {
    /// Creates options with only an identity: no version or addresses, zero lease terms, and default tuning.
    pub fn new(cluster_id: ClusterId, node_id: NodeId, store_id: StoreId) -> Self {
        Self {
            cluster_id,
            node_id,
            store_id,
            version: String::new(),
            grpc_address: String::new(),
            admin_address: String::new(),
            lease: LeaseTerms::default(),
            tuning: Tuning::default(),
        }
    }
}

/// A node's lease durations, which must be compatible with those of its peers. A leader whose lease outlasts a voter's
/// promise could serve stale reads after a successor is elected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaseTerms {
    /// How long a voter on this node refuses other candidates after a message from the leader, in milliseconds.
    pub promise_ms: u64,
    /// How long a leader on this node trusts a quorum acknowledgement, in milliseconds.
    pub trust_ms: u64,
}

impl LeaseTerms {
    /// Whether replicas on both nodes may be in one group.
    pub fn fit(self, other: Self) -> bool {
        self.trust_ms < other.promise_ms && other.trust_ms < self.promise_ms
    }
}

/// Size limits and timeouts of the connections. The defaults suit a local network.
#[derive(Debug, Clone)]
pub struct Tuning {
    /// Timeout for the TCP connection and the handshake together.
    pub connect_timeout_ms: u64,
    /// Initial backoff after a failed connection attempt. Doubles up to `reconnect_max_ms`, with jitter.
    pub reconnect_min_ms: u64,
    /// Maximum backoff between connection attempts.
    pub reconnect_max_ms: u64,
    /// How often a connection is probed with an HTTP/2 ping.
    pub keep_alive_interval_ms: u64,
    /// How long to wait for a ping response before closing the connection.
    pub keep_alive_timeout_ms: u64,
    /// Largest message that is sent or accepted.
    pub max_message_bytes: usize,
    /// HTTP/2 flow-control window of one stream. The connection's is four times that, so that no stream can use it up.
    pub stream_window_bytes: u32,
    /// A link frame is closed when it holds this much. A larger message has a frame of its own.
    pub frame_bytes: usize,
    /// Messages that may wait in the queue of one link.
    pub queue_messages: usize,
    /// Bytes that may wait in the queue of one link. A larger message waits for an empty queue.
    pub queue_bytes: usize,
    /// An append request is split when its entries exceed this.
    pub append_bytes: usize,
    /// Maximum append requests in flight per stream.
    pub append_window: usize,
    /// Maximum bytes of append requests in flight per peer, across all groups.
    pub append_window_bytes: usize,
    /// A replication stream fails if a request gets no response for this long.
    pub append_stall_ms: u64,
    /// Maximum concurrent group operations and timestamp requests per inbound link. Further requests get `OVERLOADED`.
    pub inbound_calls: usize,
    /// Server-side timeout for a Raft call; the caller has given up long before. A replica does not respond while it
    /// installs a snapshot, and calls to it must not use up the permits that all groups share.
    pub raft_call_ms: u64,
    /// Replication streams that one link may have open.
    pub inbound_streams: usize,
    /// Bytes of snapshot content in one message.
    pub snapshot_chunk_bytes: usize,
    /// Snapshot bytes that this node sends per second, over all transfers. `None`: no limit.
    pub snapshot_bytes_per_second: Option<u64>,
    /// A snapshot transfer fails if it makes no progress for this long.
    pub snapshot_stall_ms: u64,
    /// A partly received snapshot is removed after this long without new data.
    pub snapshot_keep_ms: u64,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            connect_timeout_ms: 2_000,
            reconnect_min_ms: 50,
            reconnect_max_ms: 1_000,
            keep_alive_interval_ms: 1_000,
            keep_alive_timeout_ms: 2_000,
            max_message_bytes: 64 << 20,
            stream_window_bytes: 8 << 20,
            frame_bytes: 256 << 10,
            queue_messages: 8_192,
            queue_bytes: 32 << 20,
            append_bytes: 1 << 20,
            append_window: 64,
            append_window_bytes: 64 << 20,
            append_stall_ms: 10_000,
            inbound_calls: 16_384,
            raft_call_ms: 10_000,
            inbound_streams: 8_192,
            snapshot_chunk_bytes: 1 << 20,
            snapshot_bytes_per_second: None,
            snapshot_stall_ms: 30_000,
            snapshot_keep_ms: 3_600_000,
        }
    }
}
