//! Counts how far a group has read, by the rules of Redis 7.0. `XDEL` can make that unknown.

use super::{Group, Id, Stream};
use crate::{Db, Result};

/// The facts about a stream from which a group's lag is computed.
pub(super) struct Counts {
    added: u64,
    length: u64,
    first: Option<Id>,
    last: Id,
    /// The highest deleted id, if that lies after the first entry.
    hole: Option<Id>,
}

impl Counts {
    pub async fn of(db: &mut Db<'_>, stream: &Stream) -> Result<Self> {
        let first = stream.edge(db, false).await?;
        let hole = first.filter(|first| *first <= stream.max_deleted).and(Some(stream.max_deleted));
        Ok(Self { added: stream.added, length: stream.map.len(), first, last: stream.last, hole })
    }

    /// The number of entries that the group has yet to read.
    pub fn lag(&self, group: &Group) -> Option<i64> {
        let read = self.position(group.last, group.read.filter(|_| self.added > 0))?;
        Some(self.added.wrapping_sub(read).cast_signed())
    }

    /// The number of entries ever added up to `id`, if it can be known. `counted` is the group's own count, which is
    /// valid unless an entry at or after `id` was deleted.
    fn position(&self, id: Id, counted: Option<u64>) -> Option<u64> {
        match self.first {
            _ if counted.is_some() && self.hole < Some(id) => counted,
            _ if self.added == 0 || id == self.last => Some(self.added),
            None => (id < self.last).then_some(self.added),
            Some(first) if id > first || self.hole.is_some() => None,
            Some(first) => Some(self.added.saturating_sub(self.length) + u64::from(id == first)),
        }
    }
}

/// Moves a group past the next entries of its stream.
pub(super) async fn advance(db: &mut Db<'_>, stream: &Stream, group: &mut Group, ids: &[Id]) -> Result<()> {
    let needs_counts = group.read.is_none() || stream.max_deleted > group.last;
    let counts = if needs_counts { Some(Counts::of(db, stream).await?) } else { None };
    for id in ids {
        let counted = group.read.map(|read| read + 1);
        group.last = *id;
        group.read = counts.as_ref().map_or(counted, |counts| counts.position(*id, counted));
    }
    Ok(())
}
