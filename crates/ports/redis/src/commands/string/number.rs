//! Strings that hold a number.

use bytes::Bytes;

use super::load;
use crate::args::parse_integer;
use crate::long_double::LongDouble;
use crate::rows::KeyMeta;
use crate::{Args, Db, Error, Reply, Result};

pub(crate) async fn step(db: &mut Db<'_>, args: Args<'_>, increment: i64) -> Result<Reply> {
    add(db, &args[0], increment).await
}

pub(crate) async fn incrby(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    add(db, args.next()?, args.integer()?).await
}

pub(crate) async fn decrby(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    add(db, args.next()?, args.integer()?.checked_neg().ok_or(Error::fixed("ERR decrement would overflow"))?).await
}

async fn add(db: &mut Db<'_>, name: &Bytes, increment: i64) -> Result<Reply> {
    let (old, expire_at) = load(db, name).await?;
    let old = old.map_or(Some(0), |old| parse_integer(&old)).ok_or(Error::NOT_INTEGER)?;
    let sum = old.checked_add(increment).ok_or(Error::OVERFLOW)?;
    db.store(name, &KeyMeta::of_string(sum.to_string(), expire_at)).await?;
    Ok(sum.into())
}

pub(crate) async fn incrbyfloat(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let (old, expire_at) = load(db, name).await?;
    let parse = |text: &[u8]| LongDouble::parse(text).ok_or(Error::NOT_FLOAT);
    let sum = parse(old.as_deref().unwrap_or(b"0"))?.add(&parse(args.next()?)?)?;
    db.store(name, &KeyMeta::of_string(&sum, expire_at)).await?;
    Ok(sum.into())
}
