//! Checks what a caller asks for against its permissions.

use drover_coordinator::cursor::Cursor;
use drover_types::{Interval, KeyspaceId, escape};

use super::key_set::KeySet;
use super::{Operation, Permissions};
use crate::describe::Keys;
use crate::served::INTERNAL_ROWS;

/// How many bytes of a key a denial repeats.
const SHOWN_BYTES: usize = 64;

/// What a caller asks for.
#[derive(Clone, Copy)]
pub(crate) enum Footprint<'a> {
    /// Nothing but to be recognized.
    Nothing,
    /// To run an operation that names no keys.
    Operation(Operation),
    /// To read or write keys.
    Keys(KeyspaceId, Keys<'a>),
    /// The same for a protocol in its served keyspace. With `for_update`, a write grant also allows reading.
    Served { keyspace: KeyspaceId, keys: Keys<'a>, for_update: bool },
    /// To hold off the writers of those of these ranges that it may write.
    Reservation(KeyspaceId, &'a [Interval]),
}

impl Footprint<'_> {
    /// The error completes "the user may not", and names only keys that the request contains.
    pub(super) fn check(self, permissions: &Permissions) -> Result<(), String> {
        let rights = permissions.keys.of(self.keyspace());
        let is_served = matches!(self, Footprint::Served { .. });
        let right = |verb, sets| Right { verb, sets, is_served };
        let read = [&rights.read];
        let write = [&rights.write];
        let either = [&rights.read, &rights.write];
        match self {
            Footprint::Nothing => Ok(()),
            Footprint::Operation(operation) => operation.check(permissions),
            Footprint::Served { keys, for_update: true, .. } => {
                check_keys(keys, &right("read", &either[..]), &right("write", &write[..]))
            }
            Footprint::Keys(_, keys) | Footprint::Served { keys, .. } => {
                check_keys(keys, &right("read", &read[..]), &right("write", &write[..]))
            }
            Footprint::Reservation(_, ranges) if ranges.iter().any(|range| rights.write.covers(range)) => Ok(()),
            Footprint::Reservation(..) => Err("write any of the ranges to reserve".to_owned()),
        }
    }

    pub(super) fn keyspace(self) -> KeyspaceId {
        match self {
            Footprint::Nothing | Footprint::Operation(_) => KeyspaceId::DEFAULT,
            Footprint::Keys(keyspace, _) | Footprint::Served { keyspace, .. } | Footprint::Reservation(keyspace, _) => {
                keyspace
            }
        }
    }
}

fn check_keys(keys: Keys<'_>, read: &Right<'_>, write: &Right<'_>) -> Result<(), String> {
    match keys {
        Keys::Read(keys) => keys.iter().try_for_each(|key| read.key(key)),
        Keys::ReadRange(interval) => read.range(interval),
        Keys::WriteRange(interval) => write.range(interval),
        Keys::Write(key) => write.key(key),
        Keys::ReadWrite(key) => write.key(key).and_then(|()| read.key(key)),
        Keys::ReadWriteRange(interval) => write.range(interval).and_then(|()| read.range(interval)),
        Keys::WriteAtCursor(cursor) => match Cursor::start_of(cursor) {
            Ok(key) => write.key(&key),
            Err(_) => write.range(&Interval::all()).map_err(|_| "settle with a damaged cursor".to_owned()),
        },
        Keys::Commit(mutations, reads) => {
            mutations.iter().try_for_each(|mutation| write.key(&mutation.key))?;
            // The failure of an increment reveals the value.
            let mut increments = mutations.iter().filter(|mutation| mutation.update.increments_by().is_some());
            increments.try_for_each(|mutation| read.key(&mutation.key))?;
            reads.keys.iter().try_for_each(|key| read.key(key))?;
            reads.intervals.iter().try_for_each(|interval| read.range(interval))
        }
    }
}

/// A verb, and the keys that it is allowed on.
struct Right<'a> {
    verb: &'static str,
    sets: &'a [&'a KeySet],
    /// Whether it is also allowed on a protocol's internal rows.
    is_served: bool,
}

impl Right<'_> {
    fn key(&self, key: &[u8]) -> Result<(), String> {
        if self.sets.iter().any(|set| set.contains(key)) || self.is_served && INTERNAL_ROWS.contains(key) {
            return Ok(());
        }
        Err(format!("{} the key {}", self.verb, quote(key)))
    }

    fn range(&self, interval: &Interval) -> Result<(), String> {
        if self.sets.iter().any(|set| set.covers(interval)) || self.is_served && INTERNAL_ROWS.covers(interval) {
            return Ok(());
        }
        Err(format!("{} every key {}", self.verb, quote_range(interval)))
    }
}

/// Completes "the keys".
pub(crate) fn quote_range(interval: &Interval) -> String {
    let end = interval.end().as_key().map_or("the end".to_owned(), |end| quote(end));
    format!("from {} to {end}", quote(interval.start()))
}

fn quote(key: &[u8]) -> String {
    let dots = if key.len() > SHOWN_BYTES { "…" } else { "" };
    format!("\"{}\"{dots}", escape(&key[..key.len().min(SHOWN_BYTES)]))
}
