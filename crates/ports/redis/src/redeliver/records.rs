//! Writes, voids and returns records, within a transaction.

use bytes::Bytes;
use drover_types::Interval;
use parking_lot::Mutex;
use prost::Message;

use super::layout::{
    INDEX_PREFIX, RecordKey, SEALED, Segment, decode_directory, directory_key, encode_directory, index_after,
};
use super::libraries::is_job;
use crate::commands::list;
use crate::rows::{Kind, damaged, expiry};
use crate::{Db, Result};

/// Tells a pop how to record its elements. It is forwarded with the pop, so the executor's setting does not matter.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Recording {
    #[prost(fixed64, tag = "1")]
    pub owner: u64,
    #[prost(uint64, tag = "2")]
    pub connection: u64,
    /// The pop's number in its connection.
    #[prost(uint64, tag = "3")]
    pub pop: u64,
    /// Those of the command's keys that match a pattern of the setting.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub lists: Vec<Bytes>,
    /// The key of a confirmed record of the connection, or empty. Overwriting it saves its deletion.
    #[prost(bytes = "bytes", tag = "5")]
    pub spare: Bytes,
    /// Those of its keys that only `auto` covers. An element of theirs is recorded only if it is a library's job.
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub if_job: Vec<Bytes>,
}

/// One pop that records its elements.
pub(crate) struct Claim {
    pub recording: Recording,
    /// The keys of the records that its latest run wrote.
    pub written: Mutex<Vec<Bytes>>,
}

impl Claim {
    pub fn new(recording: Recording) -> Self {
        Self { recording, written: Mutex::default() }
    }

    /// The rows that the pop reads besides those of its keys.
    pub fn reads(&self) -> impl Iterator<Item = Bytes> {
        self.recording.lists.iter().chain(&self.recording.if_job).map(|list| directory_key(list))
    }
}

/// A list's directory. It outlasts a list that pops have emptied, but shares its expiry.
struct Directory {
    key: Bytes,
    entries: Vec<(u64, u64)>,
    expire_at: Option<u64>,
}

impl Directory {
    async fn open(db: &mut Db<'_>, list: &[u8]) -> Result<Self> {
        let key = directory_key(list);
        let Some(row) = db.txn.get(&key).await? else { return Ok(Self { key, entries: Vec::new(), expire_at: None }) };
        let entries = decode_directory(&row.value).ok_or_else(damaged)?;
        Ok(Self { key, entries, expire_at: row.expire_at.map(|at| at.physical().unix_ms()) })
    }

    fn save(self, db: &mut Db<'_>) -> Result<()> {
        if self.entries.is_empty() {
            return Ok(db.txn.delete(self.key)?);
        }
        Ok(db.txn.put(self.key, encode_directory(&self.entries), self.expire_at.map(expiry))?)
    }
}

impl Db<'_> {
    /// Records the elements of a pop, the outermost first. Call it before saving the list, which may delete its expiry.
    pub async fn record_pop(&mut self, claim: &Claim, name: &[u8], is_back: bool, elements: &[Bytes]) -> Result<()> {
        let Recording { owner, connection, pop, ref lists, ref spare, ref if_job } = claim.recording;
        let jobs = if_job.iter().filter(|list| list[..] == *name && elements.iter().all(|job| is_job(name, job)));
        let Some(list) = lists.iter().chain(jobs).find(|list| list[..] == *name) else { return Ok(()) };
        let expire_at = self.meta(name).await?.and_then(|meta| meta.expire_at);
        let mut directory = Directory::open(self, name).await?;
        let open = directory.entries.iter().find_map(|(id, other)| (*other == owner).then_some(*id));
        let segment = Segment { owner, id: open.unwrap_or_else(rand::random), list: list.clone() };
        if open.is_none() {
            directory.entries.push((segment.id, owner));
            self.txn.put(segment.index_key(), list.clone(), None)?;
        }
        if open.is_none() || directory.expire_at != expire_at {
            Directory { expire_at, ..directory }.save(self)?;
        }
        let prefix = &segment.prefix()[..];
        let mut spare = RecordKey::decode(spare).filter(|key| key.prefix == prefix && key.is_back == is_back);
        for (index, element) in (0..).zip(elements) {
            let key = spare.take().unwrap_or(RecordKey { prefix, connection, pop, index, is_back }).encode();
            self.txn.put(key.clone(), element.clone(), None)?;
            claim.written.lock().push(key);
        }
        Ok(())
    }

    /// Voids the records of keys that a client deletes or replaces. A key that does not exist can have some too.
    pub async fn void_pops(&mut self, names: &[Bytes]) -> Result<()> {
        let keys: Vec<_> = names.iter().filter(|name| self.redelivers(name)).map(|name| directory_key(name)).collect();
        if !keys.is_empty() {
            let rows = self.txn.get_many(&keys).await?;
            keys.into_iter()
                .zip(rows)
                .filter(|(_, row)| row.is_some())
                .try_for_each(|(key, _)| self.txn.delete(key))?;
        }
        Ok(())
    }

    /// Gives the records of a key its new expiry, in Unix milliseconds.
    pub async fn expire_pops(&mut self, name: &[u8], expire_at: Option<u64>) -> Result<()> {
        if !self.redelivers(name) {
            return Ok(());
        }
        let directory = Directory::open(self, name).await?;
        if directory.entries.is_empty() { Ok(()) } else { Directory { expire_at, ..directory }.save(self) }
    }

    /// Whether the key can have records. Without a node, as in unit tests, any key can.
    fn redelivers(&self, name: &[u8]) -> bool {
        self.context.node.as_ref().is_none_or(|node| node.redelivery.coverage.may_record(name))
    }
}

/// A change that `reclaim` makes to a segment.
#[derive(Clone)]
pub(super) enum Step {
    /// Closes it to pops. One that is in flight has read the directory, and so conflicts.
    Seal,
    /// Pushes the elements of these records in this order, and deletes the records.
    Return(Vec<Bytes>),
    /// Forgets a sealed segment that has no records.
    Remove,
}

impl Step {
    /// Returns how many elements it has pushed. Repeating a step changes nothing.
    pub async fn apply(self, db: &mut Db<'_>, segment: &Segment) -> Result<usize> {
        let mut directory = Directory::open(db, &segment.list).await?;
        let place = directory.entries.iter().position(|(id, _)| *id == segment.id);
        match (self, place) {
            (Self::Seal, Some(place)) if directory.entries[place].1 != SEALED => {
                directory.entries[place].1 = SEALED;
                directory.save(db)?;
            }
            (Self::Seal, _) => {}
            (Self::Return(keys), Some(_)) => return push_back(db, &segment.list, keys, directory.expire_at).await,
            (Self::Return(keys), None) => keys.into_iter().try_for_each(|key| db.txn.delete(key))?,
            (Self::Remove, _) => {
                directory.entries.retain(|(id, _)| *id != segment.id);
                directory.save(db)?;
                db.txn.delete(segment.index_key())?;
            }
        }
        Ok(0)
    }
}

/// Gives each segment without an index row one whose owner has no lease, so that any node reclaims it.
pub(super) async fn reindex(db: &mut Db<'_>, list: Bytes) -> Result<()> {
    let list = db.whole_name(list).await?;
    let key = |owner, id| Segment { owner, id, list: Bytes::new() }.index_key();
    let mut missing = Directory::open(db, &list).await?.entries;
    let mut rest = Some(Interval::prefix(INDEX_PREFIX));
    // The directory does not name the owner of a sealed segment, so try each owner in the index.
    while let Some(range) = rest.take().filter(|_| !missing.is_empty()) {
        let Some(first) = db.txn.keys(range, 1).await?.pop() else { break };
        let owner = Segment::decode(&first, Bytes::new()).ok_or_else(damaged)?.owner;
        let keys: Vec<_> = missing.iter().map(|(id, _)| key(owner, *id)).collect();
        let mut rows = db.txn.get_many(&keys).await?.into_iter();
        missing.retain(|_| rows.next().flatten().is_none());
        rest = index_after(owner);
    }
    Ok(missing.into_iter().try_for_each(|(id, _)| db.txn.put(key(SEALED, id), list.clone(), None))?)
}

/// Moves records into their list. If that creates the list, it gets `expire_at`.
async fn push_back(db: &mut Db<'_>, name: &Bytes, keys: Vec<Bytes>, expire_at: Option<u64>) -> Result<usize> {
    let rows = db.txn.get_many(&keys).await?;
    let mut elements = Vec::new();
    for (key, row) in keys.into_iter().zip(rows) {
        // Another node may have returned it since the scan, or its connection may have cleared it.
        let Some(row) = row else { continue };
        elements.push((RecordKey::decode(&key).ok_or_else(damaged)?.is_back, row.value));
        db.txn.delete(key)?;
    }
    let kind = db.meta(name).await?.map(|meta| meta.kind());
    if kind.is_some_and(|kind| kind != Kind::List) {
        return Ok(0);
    }
    list::push_each(db, name, &elements).await?;
    if kind.is_none()
        && let Some(mut meta) = db.meta(name).await?
    {
        meta.expire_at = expire_at;
        db.store(name, &meta).await?;
    }
    Ok(elements.len())
}
