//! What each request reads and writes, including through its response.

use drover_coordinator::cursor::Cursor;
use drover_keys::{Interval, KeyspaceId, escape};
use drover_kv::{ReadSet, WriteKind};
use drover_wire::{CommitRequest, Request};

use super::key_set::KeySet;
use super::method::Method;
use super::permissions::Permissions;
use super::rules::{Privilege, Rule};

/// How many bytes of a key a denial repeats.
const SHOWN_BYTES: usize = 64;

/// What a caller asks for.
#[derive(Clone, Copy)]
pub enum Footprint<'a> {
    /// Nothing but to be recognized.
    Nothing,
    /// To call a method.
    Method(&'a Method),
    /// To run a key-value request or a commit.
    Request(&'a Request),
    /// To watch these keys of a keyspace.
    Range(u32, &'a Interval),
    /// To query or change one of its own transactions, which has this primary key.
    Transaction(KeyspaceId, &'a [u8]),
    /// To hold off the writers of those of these ranges that it may write.
    Reservation(KeyspaceId, &'a [Interval]),
}

impl Footprint<'_> {
    /// The error completes "the user may not", and names only keys that the request contains.
    pub(super) fn check(self, permissions: &Permissions) -> Result<(), String> {
        let rights = permissions.keys.of(self.keyspace());
        let (read, write) = (Right("read", &rights.read), Right("write", &rights.write));
        match self {
            Footprint::Nothing => Ok(()),
            Footprint::Method(method) => check_method(method, permissions),
            Footprint::Request(request) => check_request(request.inner(), &read, &write),
            Footprint::Range(_, interval) => read.range(interval),
            Footprint::Transaction(_, primary) => write.key(primary),
            Footprint::Reservation(_, ranges) if ranges.iter().any(|range| rights.write.covers(range)) => Ok(()),
            Footprint::Reservation(..) => Err("write any of the ranges to reserve".to_owned()),
        }
    }

    pub(super) fn keyspace(self) -> KeyspaceId {
        match self {
            Footprint::Nothing | Footprint::Method(_) => KeyspaceId::DEFAULT,
            Footprint::Request(request) => request.keyspace(),
            Footprint::Range(id, _) => KeyspaceId(id),
            Footprint::Transaction(keyspace, _) | Footprint::Reservation(keyspace, _) => keyspace,
        }
    }
}

fn check_method(method: &Method, permissions: &Permissions) -> Result<(), String> {
    match method.rule {
        Rule::Public | Rule::User | Rule::Keys => Ok(()),
        Rule::AnyOf(privileges) if privileges.iter().any(|privilege| permissions.has(*privilege)) => Ok(()),
        Rule::AnyOf(privileges) => {
            let sources = privileges.iter().map(|privilege| match privilege {
                Privilege::Monitor => "role monitor",
                Privilege::Operate => "role operator",
                Privilege::Backup => "the backup grant",
                Privilege::Admin => "role admin",
                Privilege::Node => "a node certificate",
            });
            Err(format!("call {}, which needs {}", &method.path[1..], sources.collect::<Vec<_>>().join(" or ")))
        }
    }
}

/// The coordinator refuses a cursor that points outside its request's range, so the range covers the cursor.
fn check_request(request: &Request, read: &Right<'_>, write: &Right<'_>) -> Result<(), String> {
    match request {
        Request::Get { key, options: _ } | Request::LatestCommitTs { key, options: _ } => read.key(key),
        Request::BatchGet { keys, options: _ } => keys.iter().try_for_each(|key| read.key(key)),
        Request::InKeyspace { .. } => Err("name two keyspaces".to_owned()),
        Request::Scan(scan) => read.range(&scan.interval),
        Request::Changes { query, timeout_ms: _ } => read.range(&query.interval),
        Request::Write { kind, options: _ } => match kind {
            WriteKind::Put { key, .. } | WriteKind::Delete { key } => write.key(key),
            // A failed comparison returns the value, and a successful one confirms it.
            WriteKind::CompareAndSet { key, .. } => write.key(key).and_then(|()| read.key(key)),
            WriteKind::DeleteRange { .. } | WriteKind::Settle { .. } | WriteKind::Txn(_) => {
                Err("send an internal write".to_owned())
            }
        },
        // The response counts the keys, and its cursor names one.
        Request::DeleteRange { interval, .. } => write.range(interval).and_then(|()| read.range(interval)),
        // Settling writes a record under the key. There is no range here to confine a cursor.
        Request::Settle { key, cursor: None, .. } => write.key(key),
        Request::Settle { cursor: Some(cursor), .. } => match Cursor::start_of(cursor) {
            Ok(key) => write.key(&key),
            Err(_) => write.range(&Interval::all()).map_err(|_| "settle with a damaged cursor".to_owned()),
        },
        // A conflict names a key of the read set that has changed.
        Request::Commit(CommitRequest { mutations, reads: ReadSet { keys, intervals }, .. }) => {
            mutations.iter().try_for_each(|mutation| write.key(&mutation.key))?;
            keys.iter().try_for_each(|key| read.key(key))?;
            intervals.iter().try_for_each(|interval| read.range(interval))
        }
    }
}

/// A verb, and the keys that it is allowed on.
struct Right<'a>(&'static str, &'a KeySet);

impl Right<'_> {
    fn key(&self, key: &[u8]) -> Result<(), String> {
        if self.1.contains(key) { Ok(()) } else { Err(format!("{} the key {}", self.0, quote(key))) }
    }

    fn range(&self, interval: &Interval) -> Result<(), String> {
        if self.1.covers(interval) {
            return Ok(());
        }
        let end = interval.end().as_key().map_or("the end".to_owned(), |end| quote(end));
        Err(format!("{} every key from {} to {end}", self.0, quote(interval.start())))
    }
}

fn quote(key: &[u8]) -> String {
    let dots = if key.len() > SHOWN_BYTES { "…" } else { "" };
    format!("\"{}\"{dots}", escape(&key[..key.len().min(SHOWN_BYTES)]))
}
