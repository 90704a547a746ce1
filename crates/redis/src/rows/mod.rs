//! How keys are stored.
//!
//! # Layout
//!
//! `N` is the memcomparable encoding of a key's name, so a key's rows are adjacent and a prefix grant covers them.
//!
//! | row | value |
//! |---|---|
//! | `N`, the [`Head`] | the type, and a string, a small collection or a generation; its expiry is the key's |
//! | `N generation element` | the value of one element of a large collection |
//! | `00 00 c …` | the position of a scan |
//! | `00 00 m …` | a published message |
//! | `00 00 r` | the mark that ends a restore |
//! | `00 00 s …` | a script |
//! | `00 00 w` | the position of the sweeper |
//!
//! # Invariants
//!
//! - A transaction that changes an element reads and rewrites its head.
//! - A generation is random, and begins in the transaction whose head first names it. Once the head is deleted, expires
//!   or names another, its rows are dead for good.

mod extents;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod head;
mod heads;
mod map;
mod span;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use drover_adapter::{Layout, Store};
use drover_guards::{self as guards, Guard};
use drover_keys::{End, Interval, memcomparable};
pub(crate) use head::{Head, Kind, decode_string, encode_string};
pub(crate) use map::Map;
pub(crate) use span::Span;

use crate::Error;

type Generation = [u8; 8];

/// The key of a name's first row.
pub(crate) fn head_key(name: &[u8]) -> Bytes {
    let mut key = Vec::new();
    memcomparable::encode_into(name, &mut key);
    key.into()
}

/// The rows of the keys whose names start with `prefix`.
pub(crate) fn with_prefix(prefix: &[u8]) -> Interval {
    if prefix.is_empty() {
        return Interval::new(head_key(b""), End::Unbounded).expect("the end is unbounded");
    }
    let mut start = Vec::new();
    memcomparable::encode_open_into(prefix, &mut start);
    Interval::prefix(start)
}

fn elements_prefix(head_key: &[u8], generation: &Generation) -> Bytes {
    [head_key, generation].concat().into()
}

pub(crate) fn damaged() -> Error {
    Error::fatal("the rows of this key are damaged; nothing was changed; delete the key, or restore a backup")
}

/// Deletes dead generations until the store's attachment ends.
pub(crate) async fn sweep(store: Arc<Store>) {
    store.sweep(&Generations).await;
}

struct Generations;

impl Layout for Generations {
    fn generation(&self, row: &Bytes) -> Option<(Bytes, Bytes)> {
        let (_, head_bytes) = memcomparable::decode(row).ok()?;
        let prefix_bytes = head_bytes + size_of::<Generation>();
        (row.len() >= prefix_bytes).then(|| (row.slice(..head_bytes), row.slice(..prefix_bytes)))
    }

    fn is_live(&self, prefix: &[u8], head: Bytes) -> bool {
        match Head::decode(head, None).and_then(|head| head.generation()) {
            Ok(generation) => {
                generation.is_some_and(|generation| prefix.ends_with(&generation)) && guards::on(Guard::SweepSparesLive)
            }
            Err(_) => true,
        }
    }
}
