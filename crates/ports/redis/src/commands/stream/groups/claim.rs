//! `XCLAIM` and `XAUTOCLAIM`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Delivery, Id, Pending, Stream, open};
use crate::args::quoted;
use crate::commands::stream::entry;
use crate::{Args, Db, Error, Reply, Result};

const DEFAULT_COUNT: usize = 100;
const MAX_COUNT: usize = i64::MAX as usize / 16;
const INVALID_COUNT: &str = "COUNT must be > 0";
/// `XAUTOCLAIM` examines this many entries for each that it may return.
const ATTEMPTS: usize = 10;
/// The entries that are read together. Only those of the reply stay in memory.
const CHUNK_ENTRIES: usize = 128;

/// The options of a claim, and its results so far.
#[derive(Default)]
struct Claim {
    consumer: Bytes,
    min_idle_ms: i64,
    at_ms: i64,
    count: Option<u64>,
    is_forced: bool,
    is_just_id: bool,
    claimed: Vec<Reply>,
    /// The pending entries that the stream no longer has.
    deleted: Vec<Id>,
}

impl Claim {
    fn parse(args: &mut Args<'_>, command: &str, now_ms: i64) -> Result<Self> {
        let consumer = args.next()?.clone();
        let min_idle_ms = integer(args, "min-idle-time", command)?;
        Ok(Self { consumer, min_idle_ms, at_ms: now_ms, ..Self::default() })
    }

    /// The delivery that replaces `old`, if the entry may be claimed.
    fn decide(&self, old: Option<&Delivery>, now_ms: i64) -> Option<Delivery> {
        let count = match old {
            Some(old) => (old.idle_ms(now_ms) >= self.min_idle_ms).then_some(old.count),
            None => self.is_forced.then_some(1),
        }?;
        let count = self.count.unwrap_or(count + u64::from(!self.is_just_id));
        Some(Delivery { at_ms: self.at_ms, count, consumer: self.consumer.clone() })
    }

    async fn take(&mut self, db: &mut Db<'_>, stream: &Stream, pending: &mut Pending, ids: &[Id]) -> Result<()> {
        let savepoint = db.txn.savepoint();
        let before = self.claimed.len();
        // An id may be given twice.
        let mut deliveries: BTreeMap<_, _> = ids.iter().zip(pending.get_many(db, ids).await?).collect();
        for (id, value) in ids.iter().zip(stream.values(db, ids).await?) {
            let old = deliveries.entry(id).or_default();
            let new = value.as_ref().and_then(|_| self.decide(old.as_ref(), db.now_ms()));
            match value {
                None => self.deleted.push(*id),
                Some(_) if new.is_none() => continue,
                Some(_) if self.is_just_id => self.claimed.push((*id).into()),
                Some(value) => self.claimed.push(entry::reply(db, *id, value)?),
            }
            pending.replace(db, *id, old.as_ref(), new.as_ref()).await?;
            *old = new;
        }
        if self.claimed.len() > before {
            pending.touch_consumer(db, &self.consumer).await?;
        }
        db.txn.release(savepoint);
        Ok(db.txn.hold(self.claimed[before..].iter().map(Reply::memory_bytes).sum())?)
    }
}

pub(crate) async fn xclaim(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.next()?;
    let now_ms = db.now_ms();
    let (stream, mut group) = open(db, key, args.next()?, "").await?;
    let mut claim = Claim::parse(&mut args, "XCLAIM", now_ms)?;
    let ids: Vec<_> = args.iter().map_while(|id| Id::parse(id).ok()).collect();
    args.take(ids.len())?;
    while let Ok(option) = args.next().map(|option| quoted(option)) {
        let name = option.to_ascii_uppercase();
        let has_value = !args.is_empty();
        let mut value = || integer(&mut args, &format!("{name} option"), "XCLAIM");
        match (name.as_str(), has_value) {
            ("FORCE", _) => claim.is_forced = true,
            ("JUSTID", _) => claim.is_just_id = true,
            ("IDLE", true) => claim.at_ms = now_ms.saturating_sub(value()?),
            ("TIME", true) => claim.at_ms = value()?,
            ("RETRYCOUNT", true) => claim.count = value()?.try_into().ok(),
            ("LASTID", true) => group.last = group.last.max(Id::parse(args.next()?)?),
            _ => return Err(Error::new(format_args!("Unrecognized XCLAIM option '{option}'"))),
        }
    }
    if !(0..=now_ms).contains(&claim.at_ms) {
        claim.at_ms = now_ms;
    }
    let mut pending = Pending::open(db, group).await?;
    for ids in ids.chunks(CHUNK_ENTRIES) {
        claim.take(db, &stream, &mut pending, ids).await?;
    }
    pending.save(db, key).await?;
    Ok(Reply::Array(claim.claimed))
}

pub(crate) async fn xautoclaim(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.next()?;
    let name = args.next()?;
    let now_ms = db.now_ms();
    let mut claim = Claim::parse(&mut args, "XAUTOCLAIM", now_ms)?;
    let span = Id::parse_bound(args.next()?, false)?.through(Id::MAX);
    let mut count = DEFAULT_COUNT;
    while let Some(option) = args.word() {
        match option.as_str() {
            "count" => count = args.at_least(1, INVALID_COUNT)?,
            "justid" => claim.is_just_id = true,
            _ => return Err(Error::SYNTAX),
        }
        if count > MAX_COUNT {
            return Err(Error::new(INVALID_COUNT));
        }
    }
    let (stream, group) = open(db, key, name, "").await?;
    let mut pending = Pending::open(db, group).await?;
    let listed = pending.list(db, None, &span, ATTEMPTS * count + 1).await?;
    let first = if listed.is_empty() { None } else { stream.edge(db, false).await? };
    // Workers call this often, so the entries that are neither idle nor possibly deleted are not read.
    let may_be_deleted = |id: Id| id <= stream.max_deleted || first.is_none_or(|first| id < first);
    let mut examined = 0;
    let end = listed.len().min(ATTEMPTS * count);
    while let wanted @ 1.. = CHUNK_ENTRIES.min(count - claim.claimed.len() - claim.deleted.len())
        && examined < end
    {
        let mut ids = Vec::new();
        while ids.len() < wanted && examined < end {
            let (id, delivery) = &listed[examined];
            ids.extend((may_be_deleted(*id) || claim.decide(Some(delivery), now_ms).is_some()).then_some(*id));
            examined += 1;
        }
        claim.take(db, &stream, &mut pending, &ids).await?;
    }
    pending.save(db, key).await?;
    let next = listed.get(examined).map_or(Id::MIN, |(id, _)| *id);
    Ok(Reply::array([next.into(), Reply::Array(claim.claimed), Reply::array(claim.deleted)]))
}

fn integer(args: &mut Args<'_>, what: &str, command: &str) -> Result<i64> {
    args.integer().map_err(|_| Error::new(format_args!("Invalid {what} argument for {command}")))
}
