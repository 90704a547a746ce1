//! Sets and reads a key's expiry, which is the native expiry of its metadata row.

use crate::args::quoted;
use crate::{Args, Db, Error, Reply, Result};

const SECONDS: i64 = 1000;
const MILLISECONDS: i64 = 1;

pub(crate) async fn expire(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    set(db, args, "expire", SECONDS, db.now_ms()).await
}

pub(crate) async fn pexpire(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    set(db, args, "pexpire", MILLISECONDS, db.now_ms()).await
}

pub(crate) async fn expireat(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    set(db, args, "expireat", SECONDS, 0).await
}

pub(crate) async fn pexpireat(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    set(db, args, "pexpireat", MILLISECONDS, 0).await
}

pub(crate) async fn ttl(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    get(db, args, SECONDS, db.now_ms()).await
}

pub(crate) async fn pttl(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    get(db, args, MILLISECONDS, db.now_ms()).await
}

pub(crate) async fn expiretime(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    get(db, args, SECONDS, 0).await
}

pub(crate) async fn pexpiretime(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    get(db, args, MILLISECONDS, 0).await
}

pub(crate) async fn persist(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let Some(mut meta) = db.meta(name).await?.filter(|meta| meta.expire_at.is_some()) else { return Ok(false.into()) };
    meta.expire_at = None;
    db.expire_pops(name, None).await?;
    db.store(name, &meta).await?;
    Ok(true.into())
}

async fn get(db: &mut Db<'_>, mut args: Args<'_>, unit_ms: i64, origin_ms: i64) -> Result<Reply> {
    let rounded = |at: u64| (at.cast_signed() - origin_ms + unit_ms / 2) / unit_ms;
    Ok(Reply::Integer(db.meta(args.next()?).await?.map_or(-2, |meta| meta.expire_at.map_or(-1, rounded))))
}

async fn set(db: &mut Db<'_>, mut args: Args<'_>, command: &str, unit_ms: i64, origin_ms: i64) -> Result<Reply> {
    let (name, mut time) = (args.next()?, Args(args.take(1)?));
    let condition = Condition::parse(args)?;
    let at = time.integer()?.checked_mul(unit_ms).and_then(|ms| ms.checked_add(origin_ms));
    let at = at.ok_or_else(|| Error::new(format_args!("invalid expire time in '{command}' command")))?;
    let Some(meta) = db.meta(name).await?.filter(|meta| condition.allows(meta.expire_at, at)) else {
        return Ok(false.into());
    };
    db.expire_pops(name, Some(at.max(0).cast_unsigned())).await?;
    if at <= db.now_ms() {
        db.remove(name).await?;
    } else {
        db.store_expiry(name, meta, Some(at.cast_unsigned())).await?;
    }
    Ok(true.into())
}

#[derive(Default)]
struct Condition {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl Condition {
    fn parse(args: Args<'_>) -> Result<Self> {
        let mut condition = Self::default();
        for option in args.iter().map(|option| quoted(option)) {
            match option.to_ascii_lowercase().as_str() {
                "nx" => condition.nx = true,
                "xx" => condition.xx = true,
                "gt" => condition.gt = true,
                "lt" => condition.lt = true,
                _ => return Err(Error::new(format_args!("Unsupported option {option}"))),
            }
        }
        match condition {
            Self { nx: true, xx, gt, lt } if xx || gt || lt => {
                Err(Error::new("NX and XX, GT or LT options at the same time are not compatible"))
            }
            Self { gt: true, lt: true, .. } => Err(Error::new("GT and LT options at the same time are not compatible")),
            _ => Ok(condition),
        }
    }

    fn allows(&self, old_ms: Option<u64>, new_ms: i64) -> bool {
        match old_ms.map(u64::cast_signed) {
            None => !self.xx && !self.gt,
            Some(old_ms) => !self.nx && (!self.gt || new_ms > old_ms) && (!self.lt || new_ms < old_ms),
        }
    }
}
