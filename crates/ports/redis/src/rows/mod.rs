//! How keys are stored.
//!
//! # Layout
//!
//! `N` is the memcomparable encoding of a key's name, so a key's rows are adjacent and a prefix grant covers them. A long
//! name has a short form; see `name`.
//!
//! | row | value |
//! |---|---|
//! | `N`, the *metadata row* ([`KeyMeta`]) | the type, and a string, a small collection or a generation; its expiry is the key's |
//! | `N generation element` | the value of one element of a large collection, or a page of a bitmap |
//! | `N (generation ^ 1) branch chunk` | a part of long elements that share a prefix; see `tree` |
//! | `N (generation ^ 2) id` | the counts that find an element by its rank; see `index` |
//! | `N 00 "draft"` | the next metadata row of a key that a revert is writing; see `map::draft` |
//! | `N 00 "nested" …` | the maps of a stream's consumer groups; see `nested` |
//! | `N 00 "popped" …` | the elements of a list that are on their way to a client; see `redeliver::layout` |
//! | `N 00 "receipt" …` | the adapter's reply record of a forwarded request |
//! | `00 00 c …` | the position of a scan |
//! | `00 00 e …` | the sweeper's timers for large keys that expire |
//! | `00 00 j …` | the credit of a taken job; see `dispatch::space::ledger` |
//! | `00 00 l` | the notice of a large transaction |
//! | `00 00 m …` | a published message |
//! | `00 00 n`, `00 00 x …`, `00 00 y` | the setting and the timers of keyspace notifications; see `notify` |
//! | `00 00 o …`, `00 00 p …` | the leases and the index of popped elements |
//! | `00 00 r` | the mark that ends a restore |
//! | `00 00 s …` | a script |
//! | `00 00 w` | the position of the sweeper |
//!
//! # Invariants
//!
//! - A transaction that changes an element reads and rewrites its metadata row. Apart from postponed expiries,
//!   nothing else puts one, which is how `drover redis export` tells a client's write from background work.
//! - A *generation* is a random id in the keys of a collection's elements. The transaction that writes its first row
//!   also stores it in the metadata row or the draft. Once neither has it, it is never used again, and the sweeper
//!   deletes its rows.

mod codec;
mod extents;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod index;
mod keys;
mod map;
mod meta;
mod name;
mod nested;
mod span;
mod sweep;
#[cfg(test)]
mod tests;
mod tree;

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::{End, Interval, memcomparable};
pub(crate) use keys::{expiry, is_inline, name_of, next_meta_key, remaining_keys};
pub(crate) use map::{Chunk, HAS_GAPS, MAX_REWRITTEN_BYTES, Map, PAGE_BYTES, Pages, Position, StoredString};
pub(crate) use meta::{KeyMeta, Kind, decode_string, encode_string};
pub(crate) use name::{KEPT_BYTES, is_long, is_short_form, meta_key, meta_keys, plain_key};
pub(crate) use span::{Span, successor};
pub(crate) use sweep::{sweep, sweep_discarded};

use crate::Error;

type Generation = [u8; 8];

/// Elements and their values.
pub(crate) type Pairs = Vec<(Bytes, Bytes)>;

/// A callback for each element and its value. `Continue(n)` charges the `n` bytes that it kept.
type Visitor<'a> = dyn FnMut(Bytes, &Bytes) -> ControlFlow<(), usize> + Send + 'a;

/// The rows of the keys whose names start with `prefix`.
pub(crate) fn with_prefix(prefix: &[u8]) -> Interval {
    if prefix.is_empty() {
        return Interval::new(meta_key(b""), End::Unbounded).expect("the end is unbounded");
    }
    let mut start = Vec::new();
    memcomparable::encode_open_into(prefix, &mut start);
    Interval::prefix(start)
}

pub(crate) fn damaged() -> Error {
    Error::fatal("the rows of this key are damaged; nothing was changed; delete the key, or restore a backup")
}

/// The length of the common prefix.
pub(crate) fn common_bytes(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

fn directed<I: DoubleEndedIterator>(mut items: I, reverse: bool) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || if reverse { items.next_back() } else { items.next() })
}
