//! Commands on keys of any type.

mod expiry;
mod flush;
mod inspect;
mod listing;
#[cfg(test)]
mod tests;

use bytes::Bytes;
pub(crate) use expiry::{Unit, expire, invalid_time, persist, ttl};
pub(crate) use flush::{flushall, flushdb};
pub(crate) use inspect::{memory, object, type_};
pub(crate) use listing::{dbsize, keys, randomkey, scan};

use crate::commands::collection::distinct;
use crate::commands::stream::copy_groups;
use crate::rows::{KeyMeta, Kind, Map};
use crate::{Args, Db, Error, Reply, Result, databases};

pub(crate) async fn del(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let names = distinct(&args);
    db.void_pops(&names).await?;
    let summaries = db.summaries(&names, true).await?;
    for (name, summary) in names.iter().zip(&summaries) {
        if let Some(summary) = summary {
            db.unlink(name, summary).await?;
        }
    }
    Ok(summaries.iter().flatten().count().into())
}

pub(crate) async fn exists(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(db.summaries(&args, true).await?.iter().flatten().count().into())
}

pub(crate) async fn rename(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    move_key(db, args, true).await.map(|_| Reply::OK)
}

pub(crate) async fn renamenx(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    move_key(db, args, false).await.map(Reply::from)
}

pub(crate) async fn copy(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let from = args.next()?;
    let to = args.next()?;
    let mut replace = false;
    while let Some(word) = args.word() {
        match word.as_str() {
            "replace" => replace = true,
            "db" if (0..databases::COUNT.into()).contains(&args.integer()?) => {
                return Err(Error::fatal("COPY with DB is not supported by Drover; nothing was changed"));
            }
            "db" => return Err(Error::new("DB index is out of range")),
            _ => return Err(Error::SYNTAX),
        }
    }
    if from == to {
        return Err(Error::new("source and destination objects are the same"));
    }
    let Some(meta) = db.meta(from).await? else { return Ok(false.into()) };
    copy_key(db, &meta, from, to, replace).await.map(Reply::from)
}

async fn move_key(db: &mut Db<'_>, mut args: Args<'_>, replace: bool) -> Result<bool> {
    let from = args.next()?;
    let to = args.next()?;
    let meta = db.meta(from).await?.ok_or(Error::NO_SUCH_KEY)?;
    Ok(from != to && copy_key(db, &meta, from, to, replace).await? && db.remove(from).await?.is_some())
}

/// Returns whether it copied. Elements are stored under their key's name, so a rename copies them too.
async fn copy_key(db: &mut Db<'_>, meta: &KeyMeta, from: &Bytes, to: &Bytes, replace: bool) -> Result<bool> {
    if !replace && db.meta(to).await?.is_some() {
        return Ok(false);
    }
    if replace {
        db.void_pops(std::slice::from_ref(to)).await?;
    }
    if meta.kind() == Kind::String && !meta.is_large() {
        db.remove(to).await?;
        db.store(to, meta).await?;
    } else {
        let mut map = Map::open(db, from, meta.kind()).await?;
        let mut copy = Map::replace(db, to, meta.kind()).await?;
        map.copy_to(db, &mut copy).await?;
        if meta.kind() == Kind::Stream {
            Box::pin(copy_groups(db, &mut map, &mut copy)).await?;
        }
        copy.save(db).await?;
    }
    Ok(true)
}
