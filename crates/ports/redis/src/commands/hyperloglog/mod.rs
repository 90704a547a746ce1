//! HyperLogLogs, which are ordinary strings. `sketch` has their format, and `estimate` their arithmetic.

mod estimate;
mod sketch;

use bytes::Bytes;
pub(crate) use sketch::Sketch;

use super::string::load;
use crate::rows::KeyMeta;
use crate::{Args, Db, Reply, Result};

pub(crate) async fn pfadd(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let (old, expire_at) = load(db, name).await?;
    let mut sketch = decode(old.as_deref())?;
    let mut is_changed = old.is_none();
    for element in args.rest() {
        is_changed |= sketch.add(element);
    }
    if is_changed {
        db.store(name, &KeyMeta::of_string(sketch.encode(), expire_at)).await?;
    }
    Ok(is_changed.into())
}

/// Computes the count each time. Redis caches it in the string, but here that would make a read wait for a commit.
pub(crate) async fn pfcount(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(union(db, &args).await?.0.count().into())
}

pub(crate) async fn pfmerge(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let (sketch, expire_at) = union(db, &args).await?;
    db.store(&args[0], &KeyMeta::of_string(sketch.encode(), expire_at)).await?;
    Ok(Reply::OK)
}

/// Merges the sketches of `names`. Also returns the first key's expiry.
async fn union(db: &mut Db<'_>, names: &[Bytes]) -> Result<(Sketch, Option<u64>)> {
    let (first, expire_at) = load(db, &names[0]).await?;
    let mut sketch = decode(first.as_deref())?;
    for name in &names[1..] {
        let memory = db.txn.savepoint();
        sketch.merge(&decode(load(db, name).await?.0.as_deref())?);
        db.txn.release(memory);
    }
    Ok((sketch, expire_at))
}

fn decode(string: Option<&[u8]>) -> Result<Sketch> {
    string.map_or_else(|| Ok(Sketch::empty()), Sketch::decode)
}
