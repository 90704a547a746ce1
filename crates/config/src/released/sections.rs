//! The sections whose types released programs can name, and therefore construct or match exhaustively.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use drover_keys::{ClusterId, NodeId};

use crate::read::Reader;
use crate::{
    Address, Addresses, BootstrapGroup, BootstrapNode, BootstrapRoute, ByteSize, LogFilter, LogFormat, ReadMode,
    RouteSpec, Sources, TlsStage, Zone, table,
};

macro_rules! sections {
    ($($Section:ident { $($field:ident: $ty:ty,)+ })+) => {$(
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $Section {
            $( pub $field: $ty, )+
        }

        impl $Section {
            pub(super) fn of(section: table::$Section) -> Self {
                Self { $( $field: section.$field, )+ }
            }

            pub(super) fn copy_to(&self, section: &mut table::$Section) {
                $( section.$field.clone_from(&self.$field); )+
            }
        }

        /// Later settings get their defaults.
        impl From<&$Section> for table::$Section {
            fn from(released: &$Section) -> Self {
                let mut section = Self::read(&mut Reader::new(None, &Sources::default()));
                released.copy_to(&mut section);
                section
            }
        }
    )+};
}

sections! {
    Node {
        id: NodeId,
        data_dir: PathBuf,
        grpc_listen: SocketAddr,
        grpc_advertise: Option<Address>,
        admin_listen: SocketAddr,
        admin_advertise: Option<Address>,
        zone: Option<Zone>,
    }
    Cluster {
        id: ClusterId,
        join: Addresses,
    }
    Tls {
        certs_dir: Option<PathBuf>,
        stage: Option<TlsStage>,
        insecure: bool,
    }
    Bootstrap {
        nodes: Vec<BootstrapNode>,
        groups: Vec<BootstrapGroup>,
        routes: Vec<RouteSpec>,
    }
    Raft {
        heartbeat: Duration,
        election_min: Duration,
        election_max: Duration,
        lease_margin: Duration,
        read_mode: ReadMode,
        max_inflight_bytes: ByteSize,
        snapshot_entries: u64,
        log_retention_entries: u64,
        log_retention_bytes: ByteSize,
        purge_batch_entries: u64,
        learner_max_lag_entries: u64,
        snapshot_bytes_per_second: ByteSize,
    }
    Storage {
        block_cache_bytes: ByteSize,
        write_buffer_bytes: ByteSize,
        background_threads: u64,
        background_bytes_per_second: ByteSize,
        max_open_files: u64,
        raftlog_file_bytes: ByteSize,
        raftlog_max_bytes: ByteSize,
        raftlog_queue_bytes: ByteSize,
        gc_retention: Duration,
        gc_bytes_per_second: ByteSize,
        flush_interval: Duration,
    }
    Limits {
        key_bytes: ByteSize,
        value_bytes: ByteSize,
        batch_bytes: ByteSize,
        idempotency_key_bytes: ByteSize,
        not_after_horizon: Option<Duration>,
        scan_rows: u64,
        max_requests: u64,
        inflight_bytes: ByteSize,
        max_parked_requests: u64,
        parked_bytes: ByteSize,
        default_deadline: Duration,
    }
    Oracle {
        ceiling_ahead: Duration,
        ceiling_renew: Duration,
        max_clock_step: Duration,
    }
    Disk {
        reserve_bytes: ByteSize,
        check_interval: Duration,
        stall_timeout: Duration,
    }
    Server {
        drain_timeout: Duration,
        max_connections: u64,
        handshake_timeout: Duration,
        slow_client_timeout: Duration,
        http2_keepalive_interval: Duration,
        http2_keepalive_timeout: Duration,
        http2_max_streams: u64,
        http2_stream_window_bytes: ByteSize,
        http2_connection_window_bytes: ByteSize,
    }
    Log {
        filter: LogFilter,
        format: LogFormat,
    }
}

impl Bootstrap {
    pub fn node(&self, id: NodeId) -> Option<&BootstrapNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub fn groups_of(&self, id: NodeId) -> impl Iterator<Item = &BootstrapGroup> {
        self.groups.iter().filter(move |group| group.replicas.contains(&id))
    }

    pub fn assigned_routes(&self) -> Vec<BootstrapRoute> {
        table::Bootstrap::from(self).assigned_routes()
    }
}
