//! Strings, which are stored whole in their metadata row until a partial change moves them to pages.

mod number;
mod options;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;
use drover_kit::adapter::Overwrite;
pub(crate) use number::{decrby, incrby, incrbyfloat, step};
use options::{Expiry, Options};

use super::key::Unit;
use crate::rows::{KeyMeta, Kind, MAX_REWRITTEN_BYTES, StoredString, encode_string, is_long, meta_key};
use crate::{Args, Db, Error, Reply, Result};

/// Redis's own limit. A string that is stored whole must also fit `limits.value_bytes`.
const REDIS_MAX_BYTES: usize = 512 << 20;
/// 34 years. A longer TTL runs in a transaction, which checks it for overflow and caps the expiry.
const MAX_OVERWRITE_TTL_MS: u64 = 1 << 40;

/// A key's string and its expiry.
pub(super) async fn load(db: &mut Db<'_>, name: &Bytes) -> Result<(Option<Bytes>, Option<u64>)> {
    let string = StoredString::open(db, name).await?;
    Ok((string.value(db).await?, string.expire_at()))
}

/// Reads the strings of many keys. A key of another type counts as absent.
pub(super) async fn load_each(db: &mut Db<'_>, names: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
    let mut values = Vec::with_capacity(names.len());
    for (meta, name) in db.metas(names).await?.into_iter().zip(names) {
        let meta = meta.filter(|meta| meta.kind() == Kind::String);
        values.push(StoredString::of(db, name, meta.as_ref()).await?.value(db).await?);
    }
    Ok(values)
}

/// Resolves inclusive indexes. Unlike in `LRANGE`, an end before the first byte selects that byte.
pub(super) fn offsets(first: i64, last: i64, len: usize) -> Range<usize> {
    let offset = |index: i64| if index < 0 { (index + len as i64).max(0) as usize } else { index as usize };
    offset(first)..(offset(last) + 1).min(len)
}

pub(crate) async fn get(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(load(db, &args[0]).await?.0.into())
}

pub(crate) async fn mget(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    load_each(db, &args).await.map(Reply::array)
}

pub(crate) async fn getdel(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let (value, _) = load(db, &args[0]).await?;
    db.remove(&args[0]).await?;
    Ok(value.into())
}

pub(crate) async fn getex(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let options = Options::parse(args, "getex")?;
    let Some(meta) = db.meta(name).await? else { return Ok(Reply::Null) };
    let value = StoredString::of(db, name, Some(&meta)).await?.value(db).await?;
    let before = meta.expire_at;
    let expire_at = match options.expiry {
        None | Some(Expiry::Keep) => before,
        Some(expiry) => expiry.resolve(db.now_ms(), "getex")?,
    };
    if expire_at != before {
        db.store_expiry(name, meta, expire_at).await?;
    }
    match options.expiry {
        Some(Expiry::Time(..)) if expire_at > Some(db.now_ms().unsigned_abs()) => db.note('g', "expire", name),
        Some(Expiry::Never) if before.is_some() => db.note('g', "persist", name),
        _ => {}
    }
    Ok(value.into())
}

pub(crate) async fn set(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let value = args.next()?;
    let Options { must_exist, returns_old, expiry } = Options::parse(args, "set")?;
    let expire_at = expiry.unwrap_or(Expiry::Never).resolve(db.now_ms(), "set")?;
    let keeps_expiry = matches!(expiry, Some(Expiry::Keep));
    // Read the old value only if an option needs it, because a blind write cannot conflict.
    let old = if must_exist.is_some() || returns_old || keeps_expiry { db.meta(name).await? } else { None };
    let applies = must_exist.is_none_or(|must_exist| must_exist == old.is_some());
    let reply = match returns_old {
        true => StoredString::of(db, name, old.as_ref()).await?.value(db).await?.into(),
        false => applies.then_some(Reply::OK).into(),
    };
    if applies {
        db.note_if(expire_at > Some(db.now_ms().unsigned_abs()), 'g', "expire", name);
        let expire_at = if keeps_expiry { old.and_then(|old| old.expire_at) } else { expire_at };
        db.store(name, &KeyMeta::of_string(value, expire_at)).await?;
    }
    Ok(reply)
}

/// The row that a valid `SET`, `SETEX` or `PSETEX` writes, unless the command needs a transaction.
pub(crate) fn as_overwrite(command: &str, args: &[Bytes]) -> Option<Overwrite> {
    let (name, value, expiry) = match (command, args) {
        ("set", [name, value]) => (name, value, Expiry::Never),
        ("set", [name, value, unit, ttl]) if unit.eq_ignore_ascii_case(b"ex") => {
            (name, value, Expiry::Time(Unit::Ex, ttl))
        }
        ("set", [name, value, unit, ttl]) if unit.eq_ignore_ascii_case(b"px") => {
            (name, value, Expiry::Time(Unit::Px, ttl))
        }
        ("setex", [name, ttl, value]) => (name, value, Expiry::Time(Unit::Ex, ttl)),
        ("psetex", [name, ttl, value]) => (name, value, Expiry::Time(Unit::Px, ttl)),
        _ => return None,
    };
    let ttl_ms = expiry.resolve(0, command).ok()?;
    // A long value may replace pages, of which only a transaction tells the sweeper.
    let fits =
        !is_long(name) && value.len() < MAX_REWRITTEN_BYTES && ttl_ms.is_none_or(|ms| ms <= MAX_OVERWRITE_TTL_MS);
    fits.then(|| Overwrite::new(meta_key(name), encode_string(value), ttl_ms))
}

pub(crate) async fn set_expiring(db: &mut Db<'_>, args: Args<'_>, unit: Unit) -> Result<Reply> {
    let expire_at = Expiry::Time(unit, &args[1]).resolve(db.now_ms(), db.command)?;
    db.store(&args[0], &KeyMeta::of_string(&args[2], expire_at)).await?;
    db.note('g', "expire", &args[0]);
    Ok(Reply::OK)
}

pub(crate) async fn getset(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let (old, _) = load(db, &args[0]).await?;
    db.store(&args[0], &KeyMeta::of_string(&args[1], None)).await?;
    Ok(old.into())
}

pub(crate) async fn mset(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let (pairs, []) = args.as_chunks() else { return Err(Error::arity("mset")) };
    for [name, value] in pairs {
        db.store(name, &KeyMeta::of_string(value, None)).await?;
    }
    Ok(Reply::OK)
}

pub(crate) async fn msetnx(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let (pairs, []) = args.as_chunks() else { return Err(Error::arity("msetnx")) };
    let names: Vec<_> = pairs.iter().map(|[name, _]| name.clone()).collect();
    let are_new = db.metas(&names).await?.iter().all(Option::is_none);
    if are_new {
        mset(db, args).await?;
    }
    Ok(are_new.into())
}

pub(crate) async fn strlen(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(StoredString::open(db, &args[0]).await?.len().into())
}

pub(crate) async fn getrange(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let start = args.integer()?;
    let end = args.integer()?;
    let string = StoredString::open(db, name).await?;
    let range = if start < 0 && end < start { 0..0 } else { offsets(start, end, string.len()) };
    Ok(string.read(db, range).await?.into())
}

pub(crate) async fn append(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    overwrite(db, &args[0], None, &args[1]).await
}

pub(crate) async fn setrange(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let offset = args.integer()?;
    let part = args.next()?;
    let offset = usize::try_from(offset).map_err(|_| Error::new("offset is out of range"))?;
    if part.is_empty() {
        return Ok(StoredString::open(db, name).await?.len().into());
    }
    overwrite(db, name, Some(offset), part).await
}

/// Writes at `offset` or at the end, and returns the new length.
async fn overwrite(db: &mut Db<'_>, name: &[u8], offset: Option<usize>, part: &[u8]) -> Result<Reply> {
    let string = StoredString::open(db, name).await?;
    let offset = offset.unwrap_or(string.len());
    let len = offset.saturating_add(part.len()).max(string.len());
    check_length(len, if string.has_rows() { usize::MAX } else { db.txn.limits().value_bytes })?;
    if string.has_rows() || string.should_page(db, len).await? {
        string.write_at(db, offset, part).await?;
    } else {
        db.txn.hold(len)?;
        let mut value = string.value(db).await?.unwrap_or_default().to_vec();
        value.resize(len, 0);
        value[offset..][..part.len()].copy_from_slice(part);
        db.store(name, &KeyMeta::of_string(&value, string.expire_at())).await?;
    }
    Ok(len.into())
}

fn check_length(bytes: usize, limit: usize) -> Result<()> {
    if bytes > REDIS_MAX_BYTES {
        return Err(Error::new("string exceeds maximum allowed size (proto-max-bulk-len)"));
    }
    if bytes > limit {
        let message =
            format!("string exceeds maximum allowed size (limits.value_bytes is {limit}); nothing was changed");
        return Err(drover_types::Error::definite(drover_types::Reason::ValueTooLarge, message).into());
    }
    Ok(())
}
