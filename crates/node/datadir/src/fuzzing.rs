//! Fuzz entry points and seed inputs for this crate's private decoders. Not part of the API.

use std::collections::BTreeMap;

use drover_types::{GroupId, ReplicaId};

use crate::replicas::{decode, encode};
use crate::untrusted::{self, Cause};
use crate::{RecordState, ReplicaRecord, parse_nodes, render_nodes};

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

/// Whether the bytes are the name of a mark in `groups/untrusted/`.
pub fn mark_name(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).ok().and_then(untrusted::parse).is_some()
}

/// Seeds for [`mark_name`].
pub fn mark_names() -> Vec<Vec<u8>> {
    Cause::ALL.map(|cause| format!("2-30.{}", cause.extension()).into_bytes()).into()
}
