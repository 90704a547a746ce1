use std::sync::atomic::{AtomicU64, Ordering};

use drover_wire::proto::v1::LinkFrame;
use prost::Message;

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Monotonic counters of the traffic with one peer since this node started.
        #[derive(Debug, Default)]
        pub struct PeerStats {
            $($(#[$doc])* pub $name: AtomicU64,)*
        }

        /// [`PeerStats`] at one moment.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct PeerStatsSnapshot {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl PeerStats {
            /// Returns the current counter values.
            pub fn snapshot(&self) -> PeerStatsSnapshot {
                PeerStatsSnapshot { $($name: self.$name.load(Ordering::Relaxed),)* }
            }
        }

        impl PeerStatsSnapshot {
            /// Names and values, for an exporter.
            pub fn counters(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name)),*].into_iter()
            }
        }
    };
}

counters! {
    /// Link frames sent, as client or server.
    frames_sent,
    /// Link messages sent.
    messages_sent,
    /// Bytes of link messages sent.
    bytes_sent,
    /// Link frames received.
    frames_received,
    /// Link messages received.
    messages_received,
    /// Bytes of link messages received.
    bytes_received,
    /// Connections that were established to the peer.
    connects,
    /// Failed connection attempts.
    connect_failures,
    /// Connections to the peer that were lost.
    disconnects,
    /// Calls that failed before they were sent.
    calls_not_sent,
    /// Calls that were sent but got no response.
    calls_unknown,
    /// Invalid or unexpected messages from the peer.
    protocol_errors,
    /// Bytes of snapshot content sent.
    snapshot_bytes_sent,
    /// Bytes of snapshot content received.
    snapshot_bytes_received,
    /// Snapshots sent and installed by the peer.
    snapshots_sent,
    /// Snapshots received from the peer and installed.
    snapshots_received,
}

impl PeerStats {
    pub(crate) fn add(counter: &AtomicU64, n: u64) {
        counter.fetch_add(n, Ordering::Relaxed);
    }

    pub(crate) fn inc(counter: &AtomicU64) {
        Self::add(counter, 1);
    }

    pub(crate) fn frame_received(&self, frame: &LinkFrame) {
        Self::inc(&self.frames_received);
        Self::add(&self.messages_received, frame.messages.len() as u64);
        Self::add(&self.bytes_received, frame.encoded_len() as u64);
    }
}
