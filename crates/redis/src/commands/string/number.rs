//! Strings that hold a number.

use bytes::Bytes;

use super::load;
use crate::args::{parse_float, parse_integer};
use crate::rows::KeyMeta;
use crate::{Args, Db, Error, Reply, Result};

/// Redis prints a sum with at most this many decimals.
const DECIMALS: usize = 17;

pub(crate) async fn incr(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    add(db, &args[0], 1).await
}

pub(crate) async fn decr(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    add(db, &args[0], -1).await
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
    let sum = add_floats(old.map_or(Some(0.0), |old| parse_float(&old)).ok_or(Error::NOT_FLOAT)?, args.float()?)?;
    db.store(name, &KeyMeta::of_string(&sum, expire_at)).await?;
    Ok(sum.into())
}

/// Prints a sum without an exponent. Redis adds with more precision than it prints, so that 0.1 and 0.2 make 0.3. Rounding
/// to the decimals of the operands has the same effect.
pub(crate) fn add_floats(first: f64, second: f64) -> Result<Bytes> {
    let decimals = |number: f64| number.to_string().split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let rounded = format!("{:.*}", decimals(first).max(decimals(second)).min(DECIMALS), first + second);
    match rounded.parse::<f64>() {
        // Adding zero removes the sign of a negative zero.
        Ok(sum) if sum.is_finite() => Ok((sum + 0.0).to_string().into()),
        _ => Err(Error::new("increment would produce NaN or Infinity")),
    }
}
