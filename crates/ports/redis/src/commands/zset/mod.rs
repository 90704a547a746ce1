//! Sorted sets. `sorted` gives the stored form, and this file has the commands on single members.

mod combine;
mod pop;
mod query;
mod range;
pub(crate) mod sorted;

use std::collections::BTreeMap;

pub(crate) use combine::*;
pub(crate) use pop::*;
pub(crate) use query::{By, Form};
pub(crate) use range::*;
pub(super) use sorted::{Entry, SortedSet, member_span};

use super::collection::{End, distinct};
use super::sample::Sample;
use crate::args::parse_float;
use crate::{Args, Db, Error, Reply, Result};

/// The flags of `ZADD`.
#[derive(Default)]
struct Flags {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
    ch: bool,
    incr: bool,
}

impl Flags {
    fn parse(mut self, args: &mut Args<'_>) -> Result<Self> {
        loop {
            let mut rest = *args;
            match rest.word().as_deref() {
                Some("nx") => self.nx = true,
                Some("xx") => self.xx = true,
                Some("gt") => self.gt = true,
                Some("lt") => self.lt = true,
                Some("ch") => self.ch = true,
                Some("incr") => self.incr = true,
                _ => break,
            }
            *args = rest;
        }
        if args.is_empty() || !args.len().is_multiple_of(2) {
            Err(Error::SYNTAX)
        } else if self.nx && self.xx {
            Err(Error::new("XX and NX options at the same time are not compatible"))
        } else if u8::from(self.nx) + u8::from(self.gt) + u8::from(self.lt) > 1 {
            Err(Error::new("GT, LT, and/or NX options at the same time are not compatible"))
        } else if self.incr && args.len() > 2 {
            Err(Error::new("INCR option supports a single increment-element pair"))
        } else {
            Ok(self)
        }
    }

    /// A member's new score, or `None` if a condition fails.
    fn apply(&self, old: Option<f64>, given: f64) -> Result<Option<f64>> {
        let Some(old) = old else { return Ok((!self.xx).then_some(given)) };
        let new = if self.incr { old + given } else { given };
        if self.nx || (self.gt && new <= old) || (self.lt && new >= old) {
            return Ok(None);
        }
        if new.is_nan() { Err(Error::new("resulting score is not a number (NaN)")) } else { Ok(Some(new)) }
    }
}

pub(crate) async fn zadd(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    add(db, args, Flags::default()).await
}

pub(crate) async fn zincrby(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    add(db, args, Flags { incr: true, ..Flags::default() }).await
}

async fn add(db: &mut Db<'_>, mut args: Args<'_>, flags: Flags) -> Result<Reply> {
    let name = args.next()?;
    let flags = flags.parse(&mut args)?;
    let pairs = args.chunks(2).map(|pair| Some((parse_float(&pair[0])?, pair[1].clone())));
    let (scores, members): (Vec<_>, Vec<_>) = pairs.collect::<Option<_>>().ok_or(Error::NOT_FLOAT)?;
    let mut set = SortedSet::open(db, name).await?;
    let stored = set.scores(db, &members).await?;
    // A repeated member sees the score that its earlier pair wrote.
    let mut written = BTreeMap::new();
    let mut count = 0;
    let mut new = None;
    for ((member, given), stored) in members.into_iter().zip(scores).zip(stored) {
        let old = written.get(&member).copied().or(stored);
        new = flags.apply(old, given)?;
        if let Some(score) = new.filter(|_| new != old) {
            set.put(db, &member, old, score).await?;
            written.insert(member, score);
            count += i64::from(flags.ch || old.is_none());
        }
    }
    set.save(db).await?;
    db.note_if(!written.is_empty(), 'z', if flags.incr { "zincr" } else { "zadd" }, name);
    Ok(if flags.incr { new.into() } else { Reply::Integer(count) })
}

pub(crate) async fn zrem(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let mut set = SortedSet::open(db, args.next()?).await?;
    let members = distinct(args.rest());
    let scores = set.scores(db, &members).await?;
    let entries: Vec<_> =
        members.into_iter().zip(scores).filter_map(|(member, score)| Some((member, score?))).collect();
    set.delete(db, &entries).await?;
    set.save(db).await?;
    Ok(entries.len().into())
}

pub(crate) async fn zcard(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(SortedSet::open(db, args.next()?).await?.len().into())
}

pub(crate) async fn zscore(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(SortedSet::open(db, args.next()?).await?.score(db, args.next()?).await?.into())
}

pub(crate) async fn zmscore(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(Reply::array(SortedSet::open(db, args.next()?).await?.scores(db, args.rest()).await?))
}

pub(crate) async fn rank(db: &mut Db<'_>, mut args: Args<'_>, from: End) -> Result<Reply> {
    Ok(SortedSet::open(db, args.next()?).await?.rank(db, args.next()?, from).await?.into())
}

pub(crate) async fn zrandmember(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let sample = Sample::parse(args, Some("withscores"))?;
    let drawn = SortedSet::open(db, name).await?.sample(db, sample).await?;
    Ok(sample.reply(db, drawn))
}

fn entries_reply(db: &Db<'_>, entries: Vec<Entry>, with_scores: bool) -> Reply {
    if with_scores { db.pairs(entries) } else { Reply::array(entries.into_iter().map(|(member, _)| member)) }
}
