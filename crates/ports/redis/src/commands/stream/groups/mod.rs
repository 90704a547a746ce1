//! Consumer groups.
//!
//! # Layout
//!
//! The first two maps are nested in the stream, and the others in the group. Integers have 8 big-endian bytes.
//!
//! | Map | Its number | Element | Value |
//! |---|---|---|---|
//! | The stream's [`Directory`] | 0 | A group's name | Its number |
//! | A [`Group`] of the stream | Random | A consumer's name | Its number, when it was last seen, its pending count |
//! | The group's pending entries | 0 | An id | The time and count of delivery, the consumer's name |
//! | The same, by time | 1 | The time of delivery, an id | |
//! | Those of one consumer | Random | An id | |
//!
//! A group's type state is its last delivered id (2 integers), the entries read plus one, or 0 if unknown, and its
//! pending count.
//!
//! # Invariants
//!
//! - A pending entry is in all three of its maps. Only [`Pending`] changes them.
//! - Only `XGROUP` rewrites the stream's metadata row, so reading and acknowledging wake no waiter and fail no `WATCH`.

mod claim;
mod group;
mod inspect;
mod lag;
mod manage;
mod pending;
mod read;
mod records;
#[cfg(test)]
mod tests;

use bytes::Bytes;
pub(crate) use claim::{xautoclaim, xclaim};
pub(super) use group::Directory;
use group::Group;
pub(crate) use group::copy_groups;
pub(crate) use inspect::xpending;
pub(super) use inspect::{describe_consumers, describe_groups};
pub(crate) use manage::xgroup;
use pending::Pending;
pub(crate) use read::{xack, xreadgroup};
use records::{Consumer, Delivery};

use super::{Id, Stream};
use crate::{Db, Error, Result};

/// Opens a stream and one of its groups, or fails with `NOGROUP` and `context`.
async fn open(db: &mut Db<'_>, key: &Bytes, name: &[u8], context: &str) -> Result<(Stream, Group)> {
    let mut stream = Stream::open(db, key).await?;
    let group = Group::find(db, &mut stream, name).await?.ok_or_else(|| {
        let [key, name] = [key, name].map(String::from_utf8_lossy);
        Error::coded("NOGROUP", format_args!("No such key '{key}' or consumer group '{name}'{context}"))
    })?;
    Ok((stream, group))
}

fn no_group(key: &[u8], name: &[u8]) -> Error {
    let [key, name] = [key, name].map(String::from_utf8_lossy);
    Error::coded("NOGROUP", format_args!("No such consumer group '{name}' for key name '{key}'"))
}
