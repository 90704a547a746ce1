//! Derives the options of a node's components from its configuration.

use std::time::Duration;

use drover_catalog::Version;
use drover_config::Config;
use drover_coordinator::{CoordinatorOptions, ParkingLimits};
use drover_datadir::DataDir;
use drover_front::WatchLimits;
use drover_transport::{LeaseTerms, PeerOptions, Tuning};

pub(super) fn peer_options(config: &Config, data: &DataDir, version: Version) -> PeerOptions {
    let server = &config.server;
    let window = u32::try_from(server.http2_stream_window_bytes.0).unwrap_or(u32::MAX);
    let batch = usize::try_from(config.limits.batch_bytes.0).unwrap_or(usize::MAX);
    let tuning = Tuning::default();
    let round_trips = if config.tls_stage().is_some() { 7 } else { 5 };
    PeerOptions {
        cluster_id: config.cluster.id,
        node_id: config.node.id,
        store_id: data.store_id(),
        version: format!("{version}.{}", env!("CARGO_PKG_VERSION_PATCH")),
        grpc_address: config.advertised_grpc().as_str().to_owned(),
        admin_address: config.advertised_admin().as_str().to_owned(),
        lease: LeaseTerms {
            promise_ms: millis(config.raft.election_max),
            // Every replica checks the peers' promises before it uses a lease.
            trust_ms: 0,
        },
        tuning: Tuning {
            keep_alive_interval_ms: millis(server.http2_keepalive_interval),
            keep_alive_timeout_ms: millis(server.http2_keepalive_timeout),
            // Each round trip is shorter than the election timeout.
            connect_timeout_ms: tuning.connect_timeout_ms.max(millis(config.raft.election_min * (round_trips + 1))),
            // Fit the largest entry plus its encoding overhead, and an event with two of the largest values.
            max_message_bytes: tuning.max_message_bytes.max(batch.saturating_mul(2).saturating_add(1 << 20)),
            stream_window_bytes: window.max(tuning.stream_window_bytes),
            snapshot_bytes_per_second: Some(config.raft.snapshot_bytes_per_second.0),
            ..tuning
        },
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn coordinator_options(config: &Config) -> CoordinatorOptions {
    CoordinatorOptions {
        limits: config.request_limits(),
        txn_lock_ttl: config.txn.lock_ttl,
        scan_rows: config.limits.scan_rows,
        parking: ParkingLimits {
            requests: usize::try_from(config.limits.max_parked_requests).unwrap_or(usize::MAX),
            bytes: usize::try_from(config.limits.parked_bytes.0).unwrap_or(usize::MAX),
        },
        ..CoordinatorOptions::default()
    }
}

pub(super) fn watch_limits(config: &Config) -> WatchLimits {
    let watch = &config.watch;
    WatchLimits::new(watch.max_watchers, watch.buffer_bytes.0, watch.stall_timeout, config.storage.gc_retention)
}

/// Candidate peer addresses: those in the configuration and those last saved in the data directory.
pub(super) fn seeds(config: &Config, data: &DataDir) -> Vec<String> {
    let me = config.advertised_grpc();
    let created = config.bootstrap.nodes.iter().map(|node| &node.grpc);
    let configured = created.chain(&config.cluster.join.0).map(|address| address.as_str().to_owned());
    let mut seeds: Vec<String> =
        configured.chain(data.known_nodes()).filter(|address| address != me.as_str()).collect();
    seeds.sort_unstable();
    seeds.dedup();
    seeds
}
