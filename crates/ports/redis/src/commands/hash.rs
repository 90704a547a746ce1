//! Hashes. An element is a field, so fields are listed in byte order.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::args::parse_integer;
use crate::long_double::LongDouble;
use crate::rows::{Kind, Map, Pairs, Span};
use crate::{Args, Db, Error, Reply, Result};

async fn open(db: &mut Db<'_>, name: &[u8]) -> Result<Map> {
    Map::open(db, name, Kind::Hash).await
}

pub(crate) async fn hset(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(set_fields(db, args).await?.into())
}

pub(crate) async fn hmset(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    set_fields(db, args).await.and(Ok(Reply::OK))
}

/// Returns the number of new fields.
async fn set_fields(db: &mut Db<'_>, mut args: Args<'_>) -> Result<u64> {
    let name = args.next()?;
    let (pairs, []) = args.rest().as_chunks::<2>() else { return Err(Error::arity(db.command)) };
    // The last value of a repeated field wins.
    let pairs: BTreeMap<Bytes, Bytes> = pairs.iter().cloned().map(Into::into).collect();
    let fields: Vec<_> = pairs.keys().cloned().collect();
    let mut hash = open(db, name).await?;
    let old_len = hash.len();
    let old_values = hash.get_many(db, &fields).await?;
    for ((field, value), old) in pairs.into_iter().zip(old_values) {
        hash.write(db, field, value, old.is_none()).await?;
    }
    let added = hash.len() - old_len;
    hash.save(db).await?;
    Ok(added)
}

pub(crate) async fn hsetnx(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let field = args.next()?;
    let value = args.next()?;
    let mut hash = open(db, name).await?;
    let is_new = hash.get(db, field).await?.is_none();
    if is_new {
        hash.insert(db, field.clone(), value.clone()).await?;
        hash.save(db).await?;
    }
    Ok(is_new.into())
}

pub(crate) async fn hincrby(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let field = args.next()?;
    let increment = args.integer()?;
    let mut hash = open(db, name).await?;
    let old = hash.get(db, field).await?.as_deref().map_or(Some(0), parse_integer);
    let old = old.ok_or(Error::fixed("ERR hash value is not an integer"))?;
    let sum = old.checked_add(increment).ok_or(Error::OVERFLOW)?;
    hash.put(db, field.clone(), sum.to_string().into()).await?;
    hash.save(db).await?;
    Ok(sum.into())
}

pub(crate) async fn hincrbyfloat(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let field = args.next()?;
    let increment = LongDouble::parse(args.next()?).ok_or(Error::NOT_FLOAT)?;
    if increment.is_infinite() {
        return Err(Error::new("value is NaN or Infinity"));
    }
    let mut hash = open(db, name).await?;
    let old = LongDouble::parse(hash.get(db, field).await?.as_deref().unwrap_or(b"0"));
    let sum = old.ok_or(Error::fixed("ERR hash value is not a float"))?.add(&increment)?;
    hash.put(db, field.clone(), sum.clone()).await?;
    hash.save(db).await?;
    Ok(sum.into())
}

pub(crate) async fn hget(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(value(db, args).await?.into())
}

pub(crate) async fn hstrlen(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(value(db, args).await?.unwrap_or_default().len().into())
}

async fn value(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Option<Bytes>> {
    open(db, args.next()?).await?.get(db, args.next()?).await
}

pub(crate) async fn hmget(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(Reply::array(open(db, args.next()?).await?.get_many(db, args.rest()).await?))
}

pub(crate) async fn hkeys(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(Reply::array(open(db, args.next()?).await?.elements(db, &Span::all(), false, usize::MAX).await?))
}

pub(crate) async fn hvals(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(Reply::array(pairs(db, args).await?.into_iter().map(|(_, value)| value)))
}

pub(crate) async fn hgetall(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(Reply::Map(pairs(db, args).await?.into_iter().map(|(field, value)| (field.into(), value.into())).collect()))
}

async fn pairs(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Pairs> {
    open(db, args.next()?).await?.range(db, &Span::all(), false, usize::MAX).await
}
