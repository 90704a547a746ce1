//! Streams. `groups` has their consumer groups.
//!
//! | Part of the map | Format |
//! |---|---|
//! | Element | The entry's id: milliseconds and sequence number, each in 8 big-endian bytes |
//! | Value | The fields and values, each after its length in 4 big-endian bytes |
//! | Type state | The last id (2 integers), the highest id that `XDEL` removed (2), the number of entries ever added |
//!
//! An empty stream still exists, because its last id must not be issued again.

mod entry;
mod groups;
mod id;
mod info;
mod read;
#[cfg(test)]
mod tests;
mod trim;
mod write;

use bytes::Bytes;
pub(crate) use entry::describe_entry;
pub(crate) use groups::{copy_groups, xack, xautoclaim, xclaim, xgroup, xpending, xreadgroup};
pub(crate) use id::Id;
pub(crate) use info::xinfo;
pub(crate) use read::{Options as ReadOptions, Read, range, xread};
pub(crate) use write::{xadd, xdel, xsetid, xtrim};

use crate::rows::{Kind, Map, Span};
use crate::{Db, Reply, Result};

struct Stream {
    map: Map,
    last: Id,
    max_deleted: Id,
    added: u64,
}

impl Stream {
    async fn open(db: &mut Db<'_>, name: &Bytes) -> Result<Self> {
        let map = Map::open(db, name, Kind::Stream).await?;
        let id = |at: usize| Id::new(map.type_state[at], map.type_state[at + 1]);
        Ok(Self { last: id(0), max_deleted: id(2), added: map.type_state[4], map })
    }

    async fn save(self, db: &mut Db<'_>) -> Result<()> {
        let Self { mut map, last, max_deleted, added } = self;
        map.type_state[..5].copy_from_slice(&[
            last.ms(),
            last.sequence(),
            max_deleted.ms(),
            max_deleted.sequence(),
            added,
        ]);
        map.save(db).await
    }

    async fn entries(&self, db: &mut Db<'_>, span: &Span, reverse: bool, limit: usize) -> Result<Vec<Reply>> {
        let mut entries = Vec::new();
        for (element, value) in self.map.range(db, span, reverse, limit).await? {
            entries.push(entry::reply(db, Id::decode(&element)?, value)?);
        }
        Ok(entries)
    }

    /// The stored forms of the entries that still exist.
    async fn values(&self, db: &mut Db<'_>, ids: &[Id]) -> Result<Vec<Option<Bytes>>> {
        self.map.get_many(db, &Id::encode_all(ids)).await
    }

    /// The id of the first or the last entry.
    async fn edge(&self, db: &mut Db<'_>, reverse: bool) -> Result<Option<Id>> {
        self.map.elements(db, &Span::all(), reverse, 1).await?.first().map(|element| Id::decode(element)).transpose()
    }
}

fn fields(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect())
}
