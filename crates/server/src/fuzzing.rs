//! Fuzz entry points and seed inputs for this crate's private decoders. Not part of the API.

use std::collections::BTreeMap;
use std::path::Path;

use drover_keys::{GroupId, ReplicaId};

pub use crate::admin::fuzzing::{http_input, http_inputs};
use crate::config::{Config, Sources};
use crate::datadir::replicas::{decode, encode};
use crate::datadir::{RecordState, ReplicaRecord, parse_nodes, render_nodes};
use crate::services::fuzzing as services;

/// Whether the bytes are a configuration file.
///
/// # Panics
/// If an error has an empty message.
pub fn configuration(bytes: &[u8]) -> bool {
    let Ok(text) = crate::config::file::decode(bytes) else { return false };
    match Config::from_text(Some((Path::new("drover.toml"), &text)), &Sources::default()) {
        Ok(_) => true,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    }
}

/// Seeds for [`configuration`].
pub fn configurations() -> Vec<Vec<u8>> {
    let small = r#"
[node]
id = 1
data_dir = "d"
[cluster]
id = "0123456789abcdef0123456789abcdef"
[raft]
heartbeat_ms = 50
[bootstrap]
nodes = [{ id = 1, grpc = "127.0.0.1:7400", admin = "127.0.0.1:7401" }]
groups = [{ id = 1, replicas = [1] }]
routes = [{ start = "", end = "m", group = 1 }, { start = "m", group = 1 }]
"#;
    vec![small.into()]
}

/// Whether the bytes are a `replicas` file.
///
/// # Panics
/// If the decoded records encode to different bytes.
pub fn replica_records(bytes: &[u8]) -> bool {
    let Ok(records) = decode(bytes) else { return false };
    assert_eq!(encode(&records), bytes);
    true
}

/// Seeds for [`replica_records`].
pub fn replica_files() -> Vec<Vec<u8>> {
    use RecordState::{Founding, Gone, Held, Removing};
    let records = [Founding, Held, Removing, Gone].into_iter().zip(1u64..);
    let records = records.map(|(state, n)| (GroupId(n * 300), ReplicaRecord { id: ReplicaId(n), state }));
    vec![encode(&BTreeMap::new()), encode(&records.collect())]
}

/// Whether the bytes are a `nodes` file with an address in it.
///
/// # Panics
/// If the addresses do not round-trip.
pub fn nodes(bytes: &[u8]) -> bool {
    let addresses = parse_nodes(bytes);
    assert_eq!(parse_nodes(render_nodes(&addresses).as_bytes()), addresses);
    !addresses.is_empty()
}

/// Seeds for [`nodes`].
pub fn nodes_files() -> Vec<Vec<u8>> {
    let addresses = ["127.0.0.1:7400".to_owned(), "b.example:2".to_owned()];
    vec![render_nodes(&addresses).into_bytes(), render_nodes(&addresses[1..]).into_bytes()]
}

/// Whether the bytes are an `authorization` header with a well-formed token.
///
/// # Panics
/// If the token's user is not the one that the header ends with.
pub fn token_header(bytes: &[u8]) -> bool {
    let Some(bearer) = crate::auth::token::parse_header(bytes) else { return false };
    assert!(bytes.trim_ascii().ends_with(format!("_{}", bearer.user).as_bytes()));
    true
}

/// Seeds for [`token_header`].
pub fn token_headers() -> Vec<Vec<u8>> {
    vec![format!("Bearer drover_{:016x}_{:064x}_ada", 1, 2).into_bytes()]
}

/// Whether the bytes are a `grpc-timeout` header.
///
/// # Panics
/// If the timeout overflows a deadline.
pub fn timeout_header(bytes: &[u8]) -> bool {
    services::timeout_header(bytes)
}

/// Seeds for [`timeout_header`].
pub fn timeout_headers() -> Vec<Vec<u8>> {
    services::timeout_headers()
}

/// Whether the bytes are a valid request. The first byte selects the RPC.
///
/// # Panics
/// If a catalog command does not round-trip.
pub fn unary_request(bytes: &[u8]) -> bool {
    services::unary_request(bytes)
}

/// Seeds for [`unary_request`], one per RPC.
pub fn unary_requests() -> Vec<Vec<u8>> {
    services::unary_requests()
}
